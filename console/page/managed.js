// What the pages need of a managed database, which has the script in place of the extension. Its relay has the topics, dead
// letters, alerts and metrics, so those pages are left out.

import {get} from "./api.js";

export const PAGES_OF_MANAGED = ["overview", "consumers", "subscription", "records", "answers", "search", "message"];

// A figure that is not known for one row is not known for all.
const sumOf = (rows, column) => rows.reduce((sum, row) => (sum == null || row[column] == null ? null : sum + row[column]), 0);

function metricsOf({subscriptions, acks}, backlog) {
  const values = {
    records_consumed_total: sumOf(subscriptions, "consumed"),
    subscription_lag_records: sumOf(subscriptions, "lag"),
    inbox_waiting_records: sumOf(subscriptions, "waiting"),
    dead_records: sumOf(subscriptions, "dead"),
    missing_acks: sumOf(acks, "missing"),
    pending_messages: backlog.waiting,
  };
  return Object.entries(values).map(([name, value]) => ({name: `outbox_${name}`, value}));
}

const seriesOf = ({acks}) => acks.flatMap((ack) =>
  ["late", "failed"].map((state) => ({name: "outbox_missing_acks", labels: {topic: ack.topic, consumer: ack.consumer, state}, value: ack[state]})));

// The answers have the form of those in answers.js.
export async function requestOfManaged(setup) {
  const {consumers, ...own} = await get("managed-overview");
  const overview = {
    ...own, operator: true, workers: [], lanes: [], sources: [], metrics: metricsOf(consumers, own.backlog), series: seriesOf(consumers),
  };
  return {overview, setup, consumers, known: [], backlog: [], mirrors: [], warnings: [], sourceCaptures: []};
}
