// The list of dead letters, and resending or discarding one of them, a selection, or all that match.

import {address, parameter, setParameters} from "./address.js";
import {get, post} from "./api.js";
import {preview} from "./bytes.js";
import {tell} from "./commands.js";
import {act} from "./dialog.js";
import {
  attempt, breakable, button, byId, count, element, foldable, linked, messageLink, number, show, stateBadge, stateOfMessage, time, topicLink, WITHDRAWN,
} from "./dom.js";
import {openEditor} from "./editor.js";
import {actionButtons, actOnAll, filterField, getPage, showList} from "./list.js";

const MAX_FOLLOWED = 5;
const POLL_MS = 1000;
let followed = null;

function fateOf(message) {
  const state = stateOfMessage(message);
  const tone = {dead: "bad", published: "good", pending: "neutral"}[state] ?? "warning";
  return element("p", {"class": `problem ${tone}`, "data-key": message.id}, state === "dead" ? element("b", {}, "It failed again. ") : null,
    stateBadge(state), " ", messageLink(message.id), ": ", linked(message.explanation));
}

async function fatesOfFew(ids) {
  const messages = [];
  for (const id of ids) messages.push({id, ...(await get("explain", {id}))});
  return {nodes: messages.map(fateOf), isFinal: messages.every(({state}) => !["pending", "parked"].includes(state))};
}

async function fatesOfMany(began) {
  const {total} = await get("dead-letter-page", {page: JSON.stringify({dead_again_since: began, limit: 0})});
  return {nodes: total ? [element("p", {class: "problem bad"}, `Of the resent messages, ${number(total)} failed again.`)] : []};
}

// A resend only queues its messages. What becomes of them is shown beside the outcome, until that is dismissed or the page is left.
async function follow(ids, began) {
  const mine = (followed = {});
  show(byId("fates"));
  while (followed === mine) {
    const asked = performance.now();
    const fates = await (ids.length > MAX_FOLLOWED ? fatesOfMany(began) : fatesOfFew(ids)).catch(() => null);
    if (fates && followed === mine) show(byId("fates"), ...fates.nodes);
    if (fates?.isFinal) return;
    await new Promise((resolve) => setTimeout(resolve, Math.max(POLL_MS, 4 * (performance.now() - asked))));
  }
}

addEventListener("hashchange", () => follow([]));
byId("fates").onclick = () => getSelection().isCollapsed && follow([]);

// A lone letter takes the call that says why it fails.
const routeOf = (verb, ids) => (ids.length > 1 ? `${verb}-listed-letters` : verb);

const RESEND = {
  verb: "Resend", past: "Resent", noun: "dead letter", unchanged: "had changed meanwhile, or could not be resent",
  text: "They arrive before the messages that they hold back, and cannot be taken out of Kafka again. For a captured table, the row is sent as it is now.",
  apply: (ids, {subject, asked}) => post(routeOf("resend", ids), {...subject, ids, asked}),
  after: (ids, {began}) => void follow(ids, began),
};

const DISCARD = {
  verb: "Discard", past: "Discarded", noun: "dead letter", needsReason: true,
  text: "What is discarded is never tried again, and the messages that it holds back are published. The database keeps who did it, when and why. "
    + "If an answer is still expected and not yet late or failed, subscriptions to the topic's outcomes get 'discarded'.",
  apply: (ids, {reason, subject, asked}) => post(routeOf("discard", ids), {...subject, ids, reason, asked}),
};

// Whoever has withdrawn messages seldom wants them published.
function actionsFor(groups) {
  const notes = ["This list has messages that were withdrawn. A resend publishes them."];
  return groups.some((group) => group.error_code === WITHDRAWN) ? [DISCARD, {...RESEND, notes}] : [RESEND, DISCARD];
}

export function actions(id) {
  function onCorrected() {
    follow([id]);
    byId("heading").focus({preventScroll: true});
    tell("Resent 1 dead letter.");
  }
  const buttons = actionButtons([RESEND, DISCARD], (action) => act(action, [id]));
  buttons.prepend(button("Correct…", () => attempt(byId("outcome"), () => openEditor(id, onCorrected))));
  return buttons;
}

// The advice after the semicolon stands once, in the letter's group. A withdrawal has none, and its end says if Kafka may have it.
const reasonOf = ({reason, topic}) => (reason.startsWith("withdrawn by ") ? reason : reason.replace(`topic "${topic}": `, "").split("; ")[0]);

const behindLink = ({message_id, held_back}) =>
  (held_back ? element("div", {}, messageLink(message_id, `${count(held_back, "message")} behind it`)) : null);

const COLUMNS = {
  "Topic": (letter) => element("div", {}, breakable(letter.topic), element("div", {}, messageLink(letter.message_id, time(letter.last_failed_at)))),
  "Key and payload": (letter) => element("div", {}, element("div", {}, preview(letter, "key")), preview(letter, "payload")),
  "Reason": (letter) => element("div", {}, foldable(reasonOf(letter)), behindLink(letter)),
  "Actions": (letter) => actions(letter.message_id),
};

// The value of the menu, and the filter of the request, for the dead letters of one topic and reason.
const filterOf = (group) => `${group.topic} ${group.cause}`;

function sourceOf(topic = parameter("topic")) {
  const text = parameter("dead-letters").trim();
  const [name, code] = topic.split(" ");
  return {route: "dead-letter-page", filters: {topic, text}, words: {"topic": name, "error code": code, text}};
}

function choose(topic) {
  setParameters({topic, "dead-letters-page": ""}, "dead");
  byId("dead-letters").querySelector("select")?.focus();
}

const REASONS = {
  "Dead": (group) => button(`Show ${number(group.dead)}`, () => choose(filterOf(group)), {"data-key": "show"}),
  "Topic": (group) => topicLink(group.topic),
  "Messages behind": (group) => (group.held_back == null ? "" : number(group.held_back)),
  "Reason": (group) => foldable(group.reason.replace(`topic "${group.topic}": `, "")),
  "Actions": (group) => actionButtons(actionsFor([group]), (action) => actOnAll(action, sourceOf(filterOf(group))), " all"),
};

function draw({topics}, loaded) {
  if (!loaded) return;
  const {reasons, letters} = loaded;
  const groups = reasons.filter((group) => ["", group.topic, filterOf(group)].includes(parameter("topic")));
  showList("reasons", {title: "By reason", rows: groups, key: filterOf, columns: REASONS, size: 3, text: (group) => [group.topic, group.reason]});
  const names = new Set(["", parameter("topic"), ...topics.filter((row) => row.dead).map((row) => row.topic)]);
  const choices = [...names].sort().map((name) => [name, name.split(" ", 2).join(", error ") || "all topics"]);
  // Replayed copies share an id, and an action reaches only the oldest of them. The next copy appears after it.
  const rows = [...new Map(letters.rows.map((letter) => [letter.message_id, letter])).values()];
  const empty = reasons.length ? "There are none of this kind." : "There are no dead letters. What a subscription could not take is under Dead records.";
  showList("dead-letters", {title: "Oldest first", rows, total: letters.total, key: (letter) => letter.message_id, columns: COLUMNS, empty,
    fields: reasons.length ? [filterField("dead-letters", "Topic", "topic", {choices})] : [], actions: actionsFor(groups), source: sourceOf});
}

export const deadLettersPage = {
  title: () => "Dead letters",
  enter() {
    if (address().name) setParameters({topic: address().name}, "dead");
  },
  async load({overview}) {
    if (!overview.operator) return null;
    const [reasons, letters] = await Promise.all([get("reasons"), getPage("dead-letters", sourceOf())]);
    return {reasons, letters};
  },
  draw,
};
