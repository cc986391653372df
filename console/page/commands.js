// The buttons that change something other than the rows of a list. Their outcome appears at the lower edge of the window.

import {isDatabasePaused, pauseOf} from "./answers.js";
import {get, post, WITHOUT_TIMEOUT} from "./api.js";
import {confirm} from "./dialog.js";
import {attempt, button, byId, count, onSubmit, refresh} from "./dom.js";

const GIVE_UP_MS = 120000;
const MAX_WARNINGS = 20;
const POLL_MS = 500;
const POLLS_FOR_A_REQUEST = 10;
const STILL_PARKED = "The messages that are still parked become dead letters if their next attempt fails.";

export const operatorButton = (text, click, kind = "") => button(text, click, {class: `for-operators ${kind}`});

// A second press of the button does nothing while the first is at work.
export function command(text, work) {
  let running = null;
  return operatorButton(text, () => (running ??= attempt(byId("outcome"), work).then(() => ((running = null), refresh()))));
}

// A button that is updated in place keeps its first listener, so another question makes another button.
export function confirmedCommand(text, question, work) {
  const node = operatorButton(`${text}…`, () => confirm({verb: text, ...question}, () => attempt(byId("outcome"), work).then(refresh)));
  node.dataset.key = `${question.heading} ${question.text}`;
  return node;
}

export const tell = (text) => attempt(byId("outcome"), () => text).then(refresh);

export const pauseButton = (isPaused) => command(isPaused ? "Resume publishing" : "Pause publishing", async () => {
  await post("pause", {paused: !isPaused});
  return isPaused ? "Publishing is resumed." : "Publishing is paused. Messages can still be enqueued, and wait.";
});

// `topic` is a name or a prefix.
export const topicPauseButton = (topic, isPaused) => command(`${isPaused ? "Resume" : "Pause"} ${topic.endsWith("*") ? topic : "topic"}`, async () => {
  await post("pause-topic", {topic, paused: !isPaused});
  return isPaused ? `The pause of "${topic}" has ended.` : `Topic "${topic}" is paused until you resume it. Its messages wait in order.`;
});

// Those of the topics that have to be paused before their messages can be withdrawn.
export async function needingPause(topics) {
  const overview = await get("overview");
  return isDatabasePaused(overview) ? [] : [...new Set(topics)].filter((topic) => !pauseOf(overview, topic));
}

export const subscriptionButton = ({name, state}) => command(["paused", "stopped"].includes(state) ? "Resume" : "Pause", async () => {
  const paused = !["paused", "stopped"].includes(state);
  await post("pause-subscription", {name, paused});
  if (state === "stopped") return `Subscription "${name}" is checked again. It stays stopped while the cause lasts.`;
  return `Subscription "${name}" is ${paused ? "paused" : "resumed"}.`;
});

export const tryNowButton = (topic) => command("Try now", async () =>
  (await post("try-now", {topic})) ? `Topic "${topic}" is tried within seconds, unless publishing is paused or Kafka is away.` : `No message of topic "${topic}" waits for an attempt.`);

// Returns the time up to which the messages of the topic are dead letters. A producer may go on writing, so only those that were there
// at the click are awaited. The request is repeated for any of them that were not parked yet.
async function lastAttempt(topic, way) {
  const clicked = await post("last-attempt", {topic, ...way});
  const deadline = performance.now() + GIVE_UP_MS;
  let until = clicked;
  for (let turn = 1; byId("give-up").open && (await get("has-parked", {before: JSON.stringify({topic, time: clicked})})); turn++) {
    if (performance.now() > deadline) throw new Error(`Nothing was sent or discarded. Is publishing paused, or Kafka away? ${STILL_PARKED}`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    if (turn % POLLS_FOR_A_REQUEST === 0) until = await post("last-attempt", {topic, ...way});
  }
  return until;
}

// Closing the dialog stops the work.
async function settle(route, request) {
  let total = 0;
  for (let settled; byId("give-up").open && (settled = await post(route, request)); ) {
    total += settled;
    byId("give-up-outcome").textContent = `${count(total, "message")} so far.`;
  }
  return request.to ? `Resent ${count(total, "message")} to topic "${request.to}".` : `Discarded ${count(total, "message")} of topic "${request.topic}".`;
}

async function settleAfterAttempt(topic, way) {
  const until = await lastAttempt(topic, way);
  return byId("give-up").open ? settle("settle-topic", {topic, until, ...way}) : `Nothing was sent or discarded. ${STILL_PARKED}`;
}

// A pause that was there before stays.
async function settleWithdrawn(topic, way) {
  const pauses = (await needingPause([topic])).length > 0;
  if (pauses) await post("pause-topic", {topic, paused: true});
  try {
    await post("withdraw-topic", {topic, ...way}, WITHOUT_TIMEOUT);
    return await settle("settle-all", {topic, ...way});
  } finally {
    if (pauses) await post("pause-topic", {topic, paused: false});
  }
}

async function giveUp(topic, way, withdraws) {
  if (way.to === topic) throw new Error("The messages are waiting for this topic already. Name another one.");
  const outcome = await (withdraws ? settleWithdrawn : settleAfterAttempt)(topic, way);
  byId("give-up").close();
  return tell(outcome);
}

// `withdraws` is for a topic that Kafka lacks. Of any other topic it would also take messages that are about to be published.
export function giveUpButton(topic, similar, withdraws) {
  const node = operatorButton("Redirect or discard…", () => {
    byId("give-up-heading").textContent = `Redirect or discard the messages of topic "${topic}"?`;
    byId("give-up-way").textContent = withdraws
      ? "The topic is paused meanwhile. All messages that wait for it, and its dead letters, are sent to another topic or discarded."
      : "The parked messages are tried once more. If that fails, they and the topic's dead letters are sent to another topic or discarded.";
    byId("give-up-to").value = similar ?? "";
    byId("give-up-reason").value = byId("give-up-outcome").textContent = "";
    onSubmit(byId("give-up-move"), byId("give-up-outcome"), () => giveUp(topic, {to: byId("give-up-to").value.trim()}, withdraws));
    onSubmit(byId("give-up-discard"), byId("give-up-outcome"), () => giveUp(topic, {reason: byId("give-up-reason").value}, withdraws));
    byId("give-up").showModal();
  }, "danger");
  node.dataset.key = `give up ${withdraws}`;
  return node;
}

export const verifyButton = (topic) => command("Verify the last hour", async () => {
  const result = await get("verify", {topic}).catch((error) => {
    if (error.status === 504) error.message += `\nIs Kafka away? If not, SELECT * FROM outbox.verify('${topic}') has no time limit.`;
    throw error;
  });
  const faults = ["missing", "repeated", "out_of_order", "changed"].filter((fault) => result[fault])
    .map((fault) => `${result[fault]} ${fault.replaceAll("_", " ")}, such as ${result[`${fault}_ids`]?.[0]}`);
  const summary = `${count(result.published, "message")} published, ${result.found} found, ${result.expired} expired.`;
  if (faults.length) throw new Error([`Topic "${topic}" differs from the log: ${summary}`, ...faults].join("\n"));
  return `Kafka has what was published to topic "${topic}" in the last hour: ${summary}`;
});

byId("give-up-close").onclick = () => byId("give-up").close();
byId("outcome").onclick = () => getSelection().isCollapsed && (byId("outcome").textContent = "");

// A warning stays until it is dismissed, since the next outcome would replace it before it is read.
document.addEventListener("warnings", ({detail}) => {
  const earlier = byId("warnings").hidden ? [] : byId("warnings-text").textContent.split("\n\n");
  byId("warnings-text").textContent = [...new Set([...earlier, ...detail.split("\n\n")])].slice(-MAX_WARNINGS).join("\n\n");
  byId("warnings").hidden = false;
});
byId("warnings-close").onclick = () => (byId("warnings").hidden = true);
