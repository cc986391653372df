// Withdraws messages that are pending or parked: some that were found, or those of a paused topic that match.

import {parameter} from "./address.js";
import {get, post} from "./api.js";
import {fromText, jsonCode, preview} from "./bytes.js";
import {command, needingPause} from "./commands.js";
import {act} from "./dialog.js";
import {byId, element, messageLink, number, time} from "./dom.js";
import {filterField, getPage, showList} from "./list.js";

const DOUBT = "(Kafka may have it)";

export const isWaiting = ({state}) => ["pending", "parked"].includes(state);

const staysPaused = (topic) => `Topic "${topic}" stays paused until you resume it.`;

const WITHDRAW = {
  verb: "Withdraw", past: "Withdrew", noun: "message", needsReason: true, failsAsAWhole: true,
  text: "A withdrawn message is not published. It becomes a dead letter, which you can resend, correct or discard. " +
    "If it was replayed, all its waiting copies are withdrawn.",
  unchanged: "no longer waited, and may be published",
  apply: (ids, {reason}) => post("withdraw", {ids, reason}),
};

// A relay can withdraw only what it has fetched.
async function restAtSources(topic) {
  const {holding, behind} = await get("rest-at-sources", {topic});
  if (holding) {
    return `More messages of topic "${topic}" wait in source "${holding}", and a resume would publish them. The page Alerts says why they stay there. `
      + "If the relay is full, withdraw and discard these, and repeat that until this note is gone.";
  }
  return behind && `More messages of topic "${topic}" may wait in source "${behind}", and a resume would publish them. The relay has not fetched all yet.`;
}

// Each message gets its new explanation. The result has those that still wait.
async function explainAgain(messages) {
  for (const message of messages) Object.assign(message, await get("explain", {id: message.id}));
  return messages.filter(isWaiting);
}

const topicsOf = (messages) => [...new Set(messages.map(({topic}) => topic))];

// A withdrawal needs a committed pause, so the pause is a request of its own. None is made for messages that have gone meanwhile.
async function ask(shown, caveat) {
  const messages = await explainAgain(shown.map(({id}) => ({id})));
  if (!messages.length) return "No such message waits any more.";
  let topics = await needingPause(topicsOf(messages));
  const rests = [];
  for (const topic of topicsOf(messages)) rests.push(await restAtSources(topic));
  return act({
    ...WITHDRAW,
    yes: topics.length ? "Pause and withdraw" : "Withdraw",
    notes: [...topics.map((topic) => `Topic "${topic}" has to be paused first. All its messages then wait until you resume it.`), ...rests, caveat],
    async before() {
      const needed = topicsOf(await explainAgain(messages));
      topics = topics.filter((topic) => needed.includes(topic));
      for (const topic of topics) await post("pause-topic", {topic, paused: true});
    },
    // The explanation of a withdrawn message says whether Kafka may have it.
    async after() {
      await explainAgain(messages);
      const doubtful = messages.filter((message) => message.state === "dead" && message.reason?.endsWith(DOUBT)).length;
      return [doubtful && `Kafka may have ${number(doubtful)} of them all the same: see "${DOUBT}" in the reason.`, ...topics.map(staysPaused), caveat];
    },
  }, messages.map(({id}) => id));
}

// `messages` are answers of outbox.explain() with their `id`. `caveat` is shown before and after the withdrawal.
export function withdrawButton(text, messages, caveat) {
  const node = command(text, () => ask(messages, caveat));
  node.dataset.key = `${messages.map(({id, topic}) => id + topic)} ${caveat}`;
  return element("div", {class: "actions"}, node);
}

const withdrawalOf = (topic, rest) => ({
  ...WITHDRAW,
  notes: [rest],
  otherVerb: "Withdraw and discard",
  before: (choice) => Object.assign(choice, {withdrawn: 0, discarded: 0}),
  async apply(ids, choice) {
    const request = {topic, ids, reason: choice.reason, began: choice.began};
    const withdrawn = await post("withdraw-messages", request);
    choice.withdrawn += withdrawn;
    if (choice.isOther) choice.discarded += await post("discard-listed-withdrawn", request);
    return withdrawn;
  },
  after: (_, {isOther, withdrawn, discarded}) => [
    isOther && `Discarded ${number(discarded)} of them.`,
    isOther && discarded < withdrawn && `The others stay dead letters. Look for "${DOUBT}" in their reason.`,
    staysPaused(topic),
  ],
});

const TIME = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|UTC|[+-][\d:]+)?)?$/i;

// A time without a zone is the browser's, like those that the page shows. Date would read a bare day as UTC, and 02-30 as March.
function timeOf(name) {
  const text = parameter(name).trim();
  if (!text) return "";
  const [, day, clock = "00:00", zone] = text.match(TIME) ?? [];
  const local = new Date(`${day}T${clock}`);
  if (local.toLocaleDateString("sv") !== day) throw new Error(`"${text}" is not a time. Write it like 2027-01-31 14:05.`);
  return zone ? text : local.toISOString();
}

// Whoever gets the address of the page may be in another time zone.
function withZone(given) {
  const [, day, clock = "00:00", zone] = given.trim().match(TIME) ?? [];
  const local = new Date(`${day}T${clock}`);
  if (zone || isNaN(local)) return given;
  const offset = new Intl.DateTimeFormat("en", {timeZoneName: "longOffset"}).format(local).split("GMT")[1];
  return `${day} ${clock} ${offset || "UTC"}`;
}

function sourceOf(topic) {
  const given = parameter("header").trim();
  const [, header, value] = given.match(/^\{?\s*"?([^":=]+?)"?\s*[:=]\s*"?(.*?)"?\s*\}?$/) ?? [];
  if (given && !header) throw new Error("Write a header with its value, like version=1.4.");
  return {
    route: "waiting-page",
    filters: {topic, since: timeOf("since"), until: timeOf("until"), key: fromText(parameter("key")), header, value},
    words: {topic, "time from": parameter("since"), "time before": parameter("until"), "key": parameter("key"), "header": given},
  };
}

const COLUMNS = {
  "Enqueued": (message) => messageLink(message.id, time(message.enqueued_at)),
  "Key": (message) => preview(message, "key"),
  "Headers": (message) => jsonCode(message.headers),
  "Payload": (message) => preview(message, "payload"),
};

// A filter that cannot be read matches nothing, so that no button is left for more than was meant.
export async function getWaiting(topic) {
  try {
    return {...(await getPage("waiting", sourceOf(topic))), rest: await restAtSources(topic)};
  } catch (error) {
    return {rows: [], total: 0, empty: error.message};
  }
}

export function showWaiting(topic, page) {
  if (!page) return byId("waiting").replaceChildren();
  const field = (label, name, options = {}) => filterField("waiting", label, name, options);
  const ofTime = {placeholder: "YYYY-MM-DD hh:mm:ss", complete: withZone};
  const fields = [field("From", "since", ofTime), field("Before", "until", ofTime), field("Key", "key"), field("Header", "header", {placeholder: "name=value"})];
  showList("waiting", {title: "Messages that wait for the pause to end", empty: "No such message waits.", ...page, key: (message) => message.id, columns: COLUMNS, fields,
    hasTextFilter: false, actions: [withdrawalOf(topic, page.rest)], source: () => sourceOf(topic)});
}
