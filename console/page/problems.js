// The top of the page: what is wrong, in words. Most alerts wait a minute, so the views are read as well.

import {byId, count, element, show} from "./dom.js";

const MAX_SHOWN = 6;

// For each troubled state of a worker: the headline, and the alert that would say the same.
const STATES = {
  backing_off: ["Publishing to Kafka fails, and is tried again", "worker_backing_off"],
  paused: ["Publishing is paused", null],
  unconfigured: ["The connection to Kafka is not set up", "worker_unconfigured"],
  awaiting_adoption: ["This database is a copy, and publishes nothing until it is adopted", "awaiting_adoption"],
  incompatible: ["The extension and its library do not match", "worker_missing"],
  not_running: ["A worker is not running", "worker_missing"],
};

const ALERTS = {
  pending_age: "Messages wait too long",
  log_not_cleaned: "The message log is not cleaned up",
  backlog_limit: "The backlog is near its limit",
  webhook_failing: "A webhook does not take alerts",
};

export const isTroubled = (worker) => worker.state in STATES;

// The processes of a database often share one cause. Workers come first in the view, and speak for the others.
function ofWorkers(workers) {
  const isFirst = (worker, index, all) => all.findIndex((other) => other.reason === worker.reason) === index;
  return workers.filter(isTroubled).filter(isFirst).map(({process, worker, state, reason}) => {
    const [title, code] = STATES[state];
    if (worker != null) return {tone: "bad", title, code, text: reason};
    return {tone: "warning", title: `The process "${process}" is ${state.replace("_", " ")}`, code, text: reason};
  });
}

function ofTopics(topics, letters, alerts) {
  const alertText = (code, topic) => alerts.find((alert) => alert.code === code && alert.subject === topic)?.text;
  const parked = topics.filter((row) => row.parked).map(({topic, parked, last_error}) => ({
    tone: "warning",
    code: "topic_refusing",
    title: `Topic "${topic}" is held up: ${count(parked, "message")} parked`,
    text: last_error ?? alertText("topic_refusing", topic),
  }));
  const dead = topics.filter((row) => row.dead).map(({topic, dead}) => ({
    tone: "bad",
    code: "dead_letters",
    title: `Topic "${topic}" has ${count(dead, "dead letter")} to resend or discard`,
    text: letters.findLast((letter) => letter.topic === topic)?.reason ?? alertText("dead_letters", topic),
  }));
  return [...dead, ...parked];
}

function showAll(problems) {
  const cards = problems.slice(0, MAX_SHOWN).map(({tone, title, text}) =>
    element("div", {class: `problem ${tone}`}, element("h2", {}, title), element("p", {}, text)));
  if (problems.length > MAX_SHOWN) cards.push(element("p", {}, `The tables below have ${problems.length - MAX_SHOWN} more.`));
  show(byId("problems"), ...cards);
  document.title = `${problems[0].title} – outbox`;
}

export function showProblems(overview, topics, letters) {
  const open = overview.alerts.filter((alert) => !alert.ended_at);
  const seen = [...ofWorkers(overview.workers), ...ofTopics(topics, letters, open)];
  const alerted = open
    .filter((alert) => !seen.some((problem) => problem.code === alert.code))
    .map(({code, text}) => ({tone: "warning", title: ALERTS[code] ?? `The alert ${code} is still open`, text}));
  const problems = [...seen, ...alerted];
  const well = {tone: "good", title: "All is well", text: "The workers are up, no message is parked or dead, and no alert is open."};
  showAll(problems.length ? problems : [well]);
}

export function showFailure(error) {
  const titles = {
    403: "This role may not read the outbox: it needs pg_monitor or outbox.grant_operator()",
    500: "The outbox cannot be read: is the extension installed in this database, and up to date?",
    503: "The database cannot be reached",
  };
  const title = error.status ? titles[error.status] ?? "The database does not answer in time" : "outbox-console does not answer";
  showAll([{tone: "bad", title, text: `${error.message}\nThe page is out of date, and keeps trying.`}]);
}
