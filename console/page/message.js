// The page of one message: its way from the transaction to its consumers, and its content.

import {get} from "./api.js";
import {block, jsonCode, preview} from "./bytes.js";
import {actions} from "./dead_letters.js";
import {byId, card, duration, element, facts, linked, show, stateBadge, time, topicLink} from "./dom.js";
import {isWaiting, withdrawButton} from "./withdraw.js";

export const FOR_OPERATORS = "This role may not read messages. outbox.grant_operator() allows it.";

const isPublished = ({state}) => ["published", "delivered", "acked"].includes(state);

function timeline(explained, message) {
  const later = (at) => (Date.parse(at) - Date.parse(message.enqueued_at)) / 1000;
  const step = (tone, title, at, ...text) => element("li", {class: tone}, element("b", {}, title), " ", ...text,
    element("div", {class: "muted"}, time(at), later(at) > 0 ? `, ${duration(later(at))} after it was enqueued` : null));
  const steps = [step("good", "Enqueued", message.enqueued_at, "for ", topicLink(message.topic))];
  if (!isPublished(explained)) {
    const title = explained.state[0].toUpperCase() + explained.state.slice(1);
    const next = explained.next_attempt_at ? ["until ", time(explained.next_attempt_at)] : [];
    return [...steps, step(explained.state === "dead" ? "bad" : "warning", title, null, ...next)];
  }
  steps.push(step("good", "Published", explained.published_at,
    `to partition ${explained.kafka_partition ?? "unknown"}, offset ${explained.kafka_offset ?? "unknown"}`));
  const having = (test) => message.deliveries.filter(test);
  return [
    ...steps,
    ...having((d) => d.state === "delivered").map((d) => step("good", "Delivered", null, `to "${d.consumer}"`)),
    ...having((d) => d.state === "acked").map((d) =>
      step("good", "Acked", d.acked_at, `by "${d.consumer}" `, jsonCode(d.result))),
    ...having((d) => d.state === "waiting" && !d.expected).map((d) => step("warning", "Not delivered yet", null, `to "${d.consumer}"`)),
    ...having((d) => d.state !== "acked" && d.expected).map((d) =>
      step(Date.parse(d.due_at) < Date.now() ? "bad" : "warning", "Not acked yet", null, `by "${d.consumer}"`, d.due_at && ", due ", time(d.due_at))),
  ];
}

function parts({explained, message}, may) {
  // The explanation of a published message would repeat the timeline, with the time in another time zone.
  const state = element("p", {}, stateBadge(explained.state), " ", message && isPublished(explained) ? null : linked(explained.explanation));
  if (!message) return [card("State", state)];
  const headers = jsonCode(message.headers);
  return [
    card("State", state, element("ol", {class: "timeline"}, ...timeline(explained, message)), explained.unsettled ? actions(explained.id) : null,
      may.includes("withdraw") && isWaiting(explained) ? withdrawButton("Withdraw…", [explained]) : null),
    card("Content", element("dl", {}, ...facts({"Key": preview(message, "key"), "Headers": headers, "Payload": block(message, "payload")}))),
  ];
}

export const messagePage = {
  title: (id) => `Message ${id}`,
  load: async ({overview}, id) => overview.operator && {explained: {id, ...(await get("explain", {id}))}, message: await get("message", {id})},
  draw({overview, setup}, found) {
    if (!overview.operator) show(byId("detail"), element("p", {class: "muted"}, FOR_OPERATORS));
    else if (found) show(byId("detail"), ...parts(found, setup.may));
  },
};
