// The page of one message: its way from the transaction to its consumers, and its content.

import {get} from "./api.js";
import {block, jsonCode, preview} from "./bytes.js";
import {actions} from "./dead_letters.js";
import {byId, card, duration, element, facts, isManaged, linked, show, stateBadge, time, topicLink} from "./dom.js";
import {waiveButton} from "./missing_answers.js";
import {isWaiting, withdrawButton} from "./withdraw.js";

export const FOR_OPERATORS = "This role may not read messages. outbox.grant_operator() allows it.";

// A managed database has its own variants of the routes for messages.
export const getOfMessage = (route, parameters) => get(isManaged() ? `managed-${route}` : route, parameters);

const isPublished = ({state}) => ["published", "delivered", "acked"].includes(state);

// An answer that is late, has failed or was waived. These outlast their message.
function endingStep(id, {consumer, state, reason, at, called_at, waived_by}) {
  const [title, ...text] = {
    failed: ["Failed", `at "${consumer}"`, reason && `, with the code ${reason}`],
    late: ["Late", `at "${consumer}", which has not answered. It was due `, time(at)],
    waived: ["Waived", `for "${consumer}" by ${waived_by} at `, time(at), `: ${reason}`],
  }[state];
  return element("li", {"class": state === "waived" ? "warning" : "bad", "data-key": `ending ${consumer}`}, element("b", {}, title), " ", ...text,
    called_at && element("div", {class: "muted"}, "The function of on_missing_ack ran at ", time(called_at)),
    state === "waived" ? null : waiveButton(`${id} ${consumer}`));
}

// Why an acknowledgement is no plain success, if it is not. `cameAfter` is what the sender had been told before.
function belatedWords({acked_at, due_at}, cameAfter, isWaived) {
  const cause = {failed: "this consumer had reported a failure", late: "its time"}[cameAfter] ?? (isWaived && "it was waived");
  if (cause) return `It came after ${cause}. The sender may have cancelled meanwhile.`;
  // The timeout may have been longer when it came.
  return Date.parse(acked_at) > Date.parse(due_at) ? "It came after its time, by the present timeout." : null;
}

function timeline({explained, message, endings, belated}) {
  const later = (at) => (Date.parse(at) - Date.parse(message.enqueued_at)) / 1000;
  const step = (tone, title, at, ...text) => element("li", {class: tone}, element("b", {}, title), " ", ...text,
    element("div", {class: "muted"}, time(at), later(at) > 0 ? `, ${duration(later(at))} after it was enqueued` : null));
  const ackStep = (ack) => {
    const words = belatedWords(ack, belated[ack.consumer], endings.some(({consumer}) => consumer === ack.consumer));
    return step(words ? "warning" : "good", words ? "Acked late" : "Acked", ack.acked_at, `by "${ack.consumer}" `, jsonCode(ack.result),
      words && element("div", {}, words));
  };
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
    ...having((d) => d.state === "acked").map(ackStep),
    ...having((d) => d.state === "waiting" && !d.expected).map((d) => step("warning", "Not delivered yet", null, `to "${d.consumer}"`)),
    ...having((d) => d.state !== "acked" && d.expected && !endings.some(({consumer}) => consumer === d.consumer)).map((d) =>
      step(Date.parse(d.due_at) < Date.now() ? "bad" : "warning", "Not acked yet", null, `by "${d.consumer}"`, d.due_at && ", due ", time(d.due_at))),
  ];
}

function parts(found, may) {
  const {explained, message, endings} = found;
  // The explanation of a published message would repeat the timeline, with the time in another time zone.
  const state = element("p", {}, stateBadge(explained.state), " ", message && isPublished(explained) ? null : linked(explained.explanation));
  const steps = element("ol", {class: "timeline"},
    ...(message ? timeline(found) : []), ...endings.map((ending) => endingStep(explained.id, ending)));
  if (!message) return [card("State", state, steps)];
  const headers = jsonCode(message.headers);
  return [
    card("State", state, steps, explained.unsettled ? actions(explained.id) : null,
      may.includes("withdraw") && isWaiting(explained) ? withdrawButton("Withdraw…", [explained]) : null),
    card("Content", element("dl", {}, ...facts({"Key": preview(message, "key"), "Headers": headers, "Payload": block(message, "payload")}))),
  ];
}

export const messagePage = {
  title: (id) => `Message ${id}`,
  load: async ({overview, setup}, id) => overview.operator && {
    explained: {id, ...(await getOfMessage("explain", {id}))},
    message: await getOfMessage("message", {id}),
    belated: setup.is_managed ? {} : await get("belated-acks", {id}),
    endings: await get("endings", {id}),
  },
  draw({overview, setup}, found) {
    if (!overview.operator) show(byId("detail"), element("p", {class: "muted"}, FOR_OPERATORS));
    else if (found) show(byId("detail"), ...parts(found, setup.may));
  },
};
