// "Redirect or discard…", which sends the waiting messages and the dead letters of a topic to another one, or discards them.
//
// Like each dialog, it takes only the messages that it has counted. It leaves out those that somebody has withdrawn.

import {get, post, warn, WITHOUT_TIMEOUT} from "./api.js";
import {command, needingPause, tell} from "./commands.js";
import {carryOut} from "./dialog.js";
import {byId, count, number, onSubmit} from "./dom.js";

const part = (name) => byId(`give-up-${name}`);

let shown = null;

// Messages that wait can be taken only from a paused topic. A pause that was there before stays.
async function whilePaused(topic, work) {
  if (!(await needingPause([topic])).length) return work();
  // With keepalive, the request is sent even if the page is being left.
  let resumed = null;
  const resume = () => (resumed ??= post("resume-after-give-up", {topic, paused: false}, {...WITHOUT_TIMEOUT, keepalive: true}));
  addEventListener("pagehide", resume);
  try {
    await post("pause-topic", {topic, paused: true});
    return await work();
  } finally {
    removeEventListener("pagehide", resume);
    // Its failure must not replace the result of the work.
    await resume().catch((error) => warn(`The pause of topic "${topic}" could not be ended. ${error.message}`));
  }
}

const actionOf = (request, letters) => ({
  past: request.to ? "Redirected" : "Discarded", noun: "message", failsAsAWhole: true, isOnePart: true,
  apply: (ids) => post("give-up", {...request, letters, ids}, WITHOUT_TIMEOUT),
  after: () => [request.to && `Their topic is now "${request.to}".`],
});

async function giveUp(found, way) {
  const request = {topic: found.topic, ...way};
  if (way.to === found.topic) throw new Error("The messages are waiting for this topic already. Name another one.");
  // This checks the name or the reason, so that a mistake pauses nothing.
  await post("give-up", {...request, letters: 0, ids: []}, WITHOUT_TIMEOUT);
  const goesOn = () => shown === found && byId("give-up").open;
  const report = (text) => goesOn() && (part("outcome").textContent = text);
  const work = () => carryOut(actionOf(request, found.letters), found.ids, {goesOn, report});
  const working = found.ids.length > found.letters ? whilePaused(found.topic, work) : work();
  // An error stays in the dialog while that is open, so that the work can be tried again.
  await working.catch((error) => goesOn() && Promise.reject(error));
  if (goesOn()) byId("give-up").close();
  await tell(working);
}

function wayOf({ids, letters, total, withdrawn}) {
  const waiting = ids.length - letters;
  const taken = [waiting && count(waiting, "waiting message"), letters && count(letters, "dead letter")];
  return [
    `This takes ${taken.filter(Boolean).join(" and ")}, and cannot be undone. What comes later is left alone.`,
    ids.length < total && `These are the first of ${number(total)}.`,
    withdrawn && `It leaves out ${count(withdrawn, "withdrawn message")}.`,
    waiting && "The topic is paused meanwhile.",
  ].filter(Boolean).join(" ");
}

// Without its dead letter, the rest of a key would be published to the old topic.
function refuseToSplitKeys({ids, letters, total, at_sources, withdrawn}) {
  const left = at_sources + total - ids.length;
  if (!letters || !left) return;
  throw new Error(`This cannot reach ${count(left, "message")} ${at_sources ? "that the relay has left at a source" : "beyond its limit"}, and ` +
    "those behind a dead letter would then be published. To act on the dead letters alone, go to Dead letters. To take all messages, " +
    (withdrawn ? `first resend or discard the ${count(withdrawn, "withdrawn message")}, which these calls would take too. After that, ` : "") +
    "pause the topic and repeat outbox.withdraw_all() until it gives no warning. Then call outbox.discard_all(), or outbox.resend_all() with target_topic.");
}

async function ask(topic, similar, takesPending) {
  const page = location.hash;
  const found = {topic, ...(await get("stuck-messages", {of: JSON.stringify({topic, pending: takesPending})}))};
  if (page !== location.hash || document.querySelector("dialog[open]")) return "";
  if (!found.total) return `Topic "${topic}" has no such message any more.`;
  refuseToSplitKeys(found);
  shown = found;
  part("heading").textContent = `Redirect or discard ${count(found.ids.length, "message")} of topic "${topic}"?`;
  part("way").textContent = wayOf(found);
  part("to").value = similar ?? "";
  part("reason").value = part("outcome").textContent = "";
  onSubmit(part("move"), part("outcome"), () => giveUp(found, {to: part("to").value.trim()}));
  onSubmit(part("discard"), part("outcome"), () => giveUp(found, {reason: part("reason").value}));
  byId("give-up").showModal();
  return "";
}

// `takesPending` is for a topic that Kafka lacks. The pending messages of any other may be about to be published.
export function giveUpButton(topic, similar, takesPending) {
  const node = command("Redirect or discard…", () => ask(topic, similar, takesPending));
  node.classList.add("danger");
  node.dataset.key = `give up ${topic} ${similar} ${takesPending}`;
  return node;
}

part("close").onclick = () => byId("give-up").close();
