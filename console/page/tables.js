// The tables that are only read: topics, lanes, processes and alerts.

import {badge, byId, duration, element, number, show, table, time} from "./dom.js";
import {isTroubled} from "./problems.js";

const FAILURES = {
  "Topic": (topic) => topic.topic,
  "Parked": (topic) => number(topic.parked),
  "Dead": (topic) => number(topic.dead),
};

const TOPICS = {
  ...FAILURES,
  "Server": (topic) => topic.server,
  "On failure": (topic) => topic.order_on_failure,
  "Next attempt": (topic) => time(topic.next_attempt_at),
  "Error": (topic) => topic.last_error,
};

const LANES = {
  "Lane": (lane) => lane.lane,
  "Server": (lane) => lane.server,
  "Pending": (lane) => number(lane.pending) ?? "not counted",
  "Oldest": (lane) => duration(lane.age),
  "Published": (lane) => number(lane.published),
  "Last published": (lane) => time(lane.last_published_at),
  "Last error": (lane) => lane.last_error && element("span", {}, time(lane.last_error_since), " ", lane.last_error),
};

const WORKERS = {
  "Process": (worker) => `${worker.process} ${worker.worker ?? ""}`,
  "State": (worker) => badge(isTroubled(worker) ? "bad" : "good", worker.state),
  "Since": (worker) => time(worker.since),
  "Lanes": (worker) => worker.lanes?.join(", "),
  "Reason": (worker) => worker.reason,
};

const ALERTS = {
  "Alert": (alert) => badge(alert.ended_at ? "good" : "bad", alert.code),
  "Since": (alert) => time(alert.since),
  "Ended": (alert) => time(alert.ended_at) ?? "still open",
  "Text": (alert) => alert.text,
};

export function showTables({operator, lanes, workers, alerts}, topics) {
  const noTopics = operator ? "No topic has a rule, parked messages or dead letters." : "No topic has parked messages or dead letters.";
  show(byId("topics"), table({rows: topics, key: TOPICS.Topic, columns: operator ? TOPICS : FAILURES, empty: noTopics}));
  show(byId("lanes"), table({rows: lanes, key: (l) => `${l.lane} ${l.server}`, columns: LANES, empty: "Nothing was enqueued yet."}));
  show(byId("workers"), table({rows: workers, key: WORKERS.Process, columns: WORKERS, empty: "There are no processes."}));
  show(byId("alerts"), table({rows: alerts, key: (alert) => alert.id, columns: ALERTS, empty: "There are no alerts."}));
}
