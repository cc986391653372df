// The list of dead letters, and resending or discarding one of them or a selection.

import {address, parameter, setParameters} from "./address.js";
import {get, post} from "./api.js";
import {preview} from "./bytes.js";
import {askReason, confirm, confirmedCommand} from "./commands.js";
import {attempt, breakable, button, byId, count, element, linked, messageLink, number, refresh, show, stateBadge, time, topicLink} from "./dom.js";
import {openEditor} from "./editor.js";
import {getPage, showList} from "./list.js";

const RESEND = "A record that has reached Kafka cannot be taken out again. For a captured table, the row is sent as it is now.";
const MAX_FOLLOWED = 5;
let fates = [];

// The page of a message has these buttons too, and hides the list.
const outcome = () => byId(address().page === "dead" ? "dead-outcome" : "outcome");
const boxes = () => [...byId("dead-letters").querySelectorAll("tbody input")];
const selected = () => boxes().filter((box) => box.checked).map((box) => box.value);

// The button that had the focus goes away with its row, so the keyboard goes on from the heading.
function finish(verb, ids) {
  for (const box of boxes()) if (ids.includes(box.value)) box.checked = false;
  fates = verb === "Resent" ? ids.slice(0, MAX_FOLLOWED).map((id) => ({id})) : [];
  byId("heading").focus({preventScroll: true});
  refresh();
  return `${verb} ${count(ids.length, "dead letter")}.${fates.length && fates.length < ids.length ? ` The first ${fates.length}:` : ""}`;
}

function resend(ids) {
  confirm({heading: `Resend ${count(ids.length, "dead letter")}?`, text: RESEND, verb: "Resend"}, () => attempt(outcome(), async () => {
    await post("resend", {ids});
    return finish("Resent", ids);
  }).then(() => outcome().scrollIntoView({block: "nearest"})));
}

function discard(ids) {
  askReason(`Discard ${count(ids.length, "dead letter")}?`, (reason) => post("discard", {ids, reason}),
    () => attempt(outcome(), () => finish("Discarded", ids)));
}

export function actions(id) {
  const correct = () => attempt(outcome(), () => openEditor(id, () => attempt(outcome(), () => finish("Resent", [id]))));
  return element("div", {class: "actions"},
    button("Correct…", correct), button("Resend…", () => resend([id])), button("Discard…", () => discard([id]), {class: "danger"}));
}

const COLUMNS = {
  "Select": ({message_id}) => element("input", {type: "checkbox", value: message_id, "aria-label": `Select message ${message_id}`}),
  "Topic": (letter) => element("div", {}, breakable(letter.topic), element("div", {}, messageLink(letter.message_id, time(letter.last_failed_at)))),
  "Key and payload": (letter) => element("div", {}, element("div", {}, preview(letter, "key")), preview(letter, "payload")),
  // The advice after the semicolon stands once, in the letter's group. A withdrawal has none, and its end says if Kafka may have it.
  "Reason": ({reason, topic}) => (reason.startsWith("withdrawn by ") ? reason : reason.replace(`topic "${topic}": `, "").split("; ")[0]),
  "Actions": (letter) => actions(letter.message_id),
};

function showSelection() {
  const ticked = selected().length;
  Object.assign(byId("select-all"), {checked: ticked > 0 && ticked === boxes().length, indeterminate: ticked > 0 && ticked < boxes().length});
  byId("resend-selected").disabled = byId("discard-selected").disabled = ticked === 0;
}

// The value of the menu, and the parameter of the request, for the dead letters of one topic and reason.
const filterOf = (group) => `${group.topic} ${group.error_code}`;

const chosen = () => parameter("topic") || address().name;

function choose(topic) {
  setParameters({topic, "dead-letters-page": ""}, "dead");
  byId("dead-topic").focus();
}

function resendAllButton({topic, error_code, dead}) {
  const which = dead > 1000 ? `the oldest 1,000 of ${count(dead, "dead letter")}` : count(dead, "dead letter");
  const question = {
    heading: `Resend ${which} of topic "${topic}" with this reason?`, verb: "Resend",
    text: `${parameter("dead-letters") ? "The filter of the list does not apply. " : ""}${RESEND}`,
  };
  return confirmedCommand(dead > 1000 ? "Resend 1,000" : "Resend all", question, async () =>
    `Resent ${count(await post("resend-all", {topic, error_code}), "message")}. Those that fail again come back to this list.`);
}

const REASONS = {
  "Dead": (group) => button(`Show ${number(group.dead)}`, () => choose(filterOf(group)), {"data-key": "show"}),
  "Topic": (group) => topicLink(group.topic),
  "Reason": (group) => group.reason.replace(`topic "${group.topic}": `, ""),
  "Actions": resendAllButton,
};

// Shows what has become of the messages that were resent last. Each is asked for until it is in Kafka or dead again.
async function showFates() {
  for (const fate of fates.filter(({state}) => [undefined, "pending", "parked"].includes(state)))
    Object.assign(fate, await get("explain", {id: fate.id}).catch(() => ({})));
  show(byId("fates"), ...fates.filter((fate) => fate.state).map(({id, state, explanation}) =>
    element("p", {"data-key": id}, stateBadge(state), " ", messageLink(id), ": ", linked(explanation))));
}

function draw({topics}, loaded) {
  const {reasons = [], letters} = loaded ?? {};
  const names = new Set(["", chosen(), ...topics.filter((row) => row.dead).map((row) => row.topic)]);
  show(byId("dead-topic"), ...[...names].sort().map((value) =>
    element("option", {value, "data-key": value}, value.replace(" ", ", error ") || "all topics")));
  byId("dead-topic").value = chosen();
  const groups = reasons.filter((group) => ["", group.topic, filterOf(group)].includes(chosen()));
  showList("reasons", {title: "By reason", rows: groups, key: filterOf, columns: REASONS, size: 3, text: (group) => [group.topic, group.reason]});
  byId("dead-tools").hidden = reasons.length === 0;
  if (!letters) return;
  // Replayed copies share an id, and an action reaches only the oldest of them. The next copy appears after it.
  const rows = letters.rows.filter((letter, index) => letter.message_id !== letters.rows[index - 1]?.message_id);
  const empty = reasons.length ? "There are none of this kind." : "There are no dead letters. Records that a subscription could not take are under Consumers.";
  showList("dead-letters", {title: "Oldest first", rows, total: letters.total, key: (letter) => letter.message_id, columns: COLUMNS, empty});
  showSelection();
}

export const deadLettersPage = {
  title: () => "Dead letters",
  enter: () => (fates = []),
  async load({overview}) {
    if (!overview.operator) return null;
    showFates();
    const [reasons, letters] = await Promise.all([get("reasons", {long: 1}), getPage("dead-letters", "dead-letter-page", {topic: chosen()})]);
    return {reasons, letters};
  },
  draw,
};

byId("select-all").onchange = (event) => {
  for (const box of boxes()) box.checked = event.target.checked;
  showSelection();
};
byId("dead-letters").onchange = showSelection;
byId("dead-topic").onchange = (event) => choose(event.target.value);
byId("resend-selected").onclick = () => resend(selected());
byId("discard-selected").onclick = () => discard(selected());
