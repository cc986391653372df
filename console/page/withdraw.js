// Withdraws messages that are pending or parked. That needs a committed pause, so the pause is a request of its own.

import {get, post} from "./api.js";
import {command, needingPause, tell} from "./commands.js";
import {byId, count, element, number, onSubmit, redraw, show} from "./dom.js";

const DOUBT = "(Kafka may have it)";

export const isWaiting = ({state}) => ["pending", "parked"].includes(state);

const staysPaused = (topic) => `Topic "${topic}" stays paused until you resume it.`;

// Each message gets its new explanation. That of a withdrawn one says whether Kafka may have it.
async function withdraw(messages, reason) {
  const withdrawn = await post("withdraw", {ids: messages.map(({id}) => id), reason});
  for (const message of messages) Object.assign(message, await get("explain", {id: message.id}));
  const doubtful = messages.filter((message) => message.state === "dead" && message.reason?.endsWith(DOUBT)).length;
  return [
    `Withdrew ${count(withdrawn, "message")}.`,
    doubtful && `Kafka may have ${number(doubtful)} of them all the same: see "${DOUBT}" in the reason.`,
    withdrawn < messages.length && `It was too late for ${count(messages.length - withdrawn, "message")}, which Kafka has already.`,
  ];
}

async function ask(messages, caveat) {
  const topics = await needingPause(messages.map(({topic}) => topic));
  const notes = [...topics.map((topic) => `Topic "${topic}" has to be paused first. All its messages then wait until you resume it.`), caveat];
  byId("withdraw-heading").textContent = `Withdraw ${count(messages.length, "message")}?`;
  show(byId("withdraw-notes"), ...notes.filter(Boolean).map((note) => element("p", {class: "problem warning"}, note)));
  byId("withdraw-yes").textContent = topics.length ? "Pause and withdraw" : "Withdraw";
  byId("withdraw-reason").value = byId("withdraw-outcome").textContent = "";
  onSubmit(byId("withdraw-form"), byId("withdraw-outcome"), async () => {
    for (const topic of topics) await post("pause-topic", {topic, paused: true});
    const outcome = await withdraw(messages, byId("withdraw-reason").value);
    byId("withdraw").close();
    redraw();
    tell([...outcome, ...topics.map(staysPaused), caveat].filter(Boolean).join(" "));
  });
  byId("withdraw").showModal();
}

// `messages` are answers of outbox.explain() with their `id`. `caveat` is shown before and after the withdrawal.
export function withdrawButton(text, messages, caveat) {
  const node = command(text, () => ask(messages, caveat));
  node.dataset.key = `${messages.map(({id, topic}) => id + topic)} ${caveat}`;
  return element("div", {class: "actions"}, node);
}
