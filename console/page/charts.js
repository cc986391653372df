// The curves. The database has counters and no history, so they begin with the console's samples of the last hour
// and go on with those of the page.

import {metric} from "./answers.js";
import {byId, duration, element, isManaged, number, show} from "./dom.js";

const MIN_SPAN_S = 30;
export const MAX_SPAN_S = 3600;
const MAX_GAP_S = 90;
const CHARTS = [
  {title: "Messages a second", series: ["published", "enqueued"], format: number, leastTop: 1},
  {title: "Backlog", series: ["pending", "parked"], format: number, leastTop: 1},
  {title: "Latency to Kafka", series: ["median", "p99"], format: duration, leastTop: 0.001, clips: true},
];

const OF_SUBSCRIPTIONS = [
  {title: "Records a second", series: ["consumed"], format: number, leastTop: 1},
  {title: "Lag of subscriptions", series: ["behind"], format: number, leastTop: 1},
];

let previous = null;
let points = [];

// Interpolates within a bucket, as Prometheus' histogram_quantile() does. `buckets` are cumulative and ascending.
function quantile(share, buckets) {
  const rank = share * buckets.at(-1)?.count;
  if (!(rank > 0) || buckets.some((bucket) => bucket.count < 0)) return null;
  const index = buckets.findIndex((bucket) => bucket.count >= rank);
  const [lower, upper] = [buckets[index - 1] ?? {bound: 0, count: 0}, buckets[index]];
  if (upper.bound === Infinity) return lower.bound;
  return lower.bound + ((upper.bound - lower.bound) * (rank - lower.count)) / (upper.count - lower.count);
}

// A value that is not known, as after a reset of the counters, is null and leaves a gap in its curve.
export function pointOf(now, before) {
  const increase = (name, le) => (before ? (metric(now, name, le) ?? 0) - (metric(before, name, le) ?? 0) : NaN);
  const rate = (name) => (increase(name) >= 0 && now.time > before.time ? increase(name) / (now.time - before.time) : null);
  const buckets = now.metrics
    .filter(({name}) => name === "outbox_publish_latency_seconds_bucket")
    .map(({name, le}) => ({bound: le === "+Inf" ? Infinity : Number(le), count: increase(name, le)}))
    .sort((a, b) => a.bound - b.bound);
  return {
    time: now.time,
    published: rate("outbox_messages_published_total"),
    enqueued: rate("outbox_messages_enqueued_total"),
    pending: metric(now, "outbox_pending_messages") ?? null,
    parked: metric(now, "outbox_parked_messages") ?? 0,
    consumed: rate("outbox_records_consumed_total"),
    behind: metric(now, "outbox_subscription_lag_records") ?? null,
    median: quantile(0.5, buckets),
    p99: quantile(0.99, buckets),
  };
}

function curve(points, name, top, span) {
  return points.map((point, index) => {
    if (point[name] == null) return "";
    const place = `${1 - (points.at(-1).time - point.time) / span} ${Math.max(0, 1 - point[name] / top)}`;
    return points[index - 1]?.[name] == null ? `M${place}h0` : `L${place}`;
  }).join("");
}

function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((factor) => factor * power >= value) ?? 10);
}

// One message that was parked for a quarter of an hour must not flatten the latencies of all others.
export function axisTop(values, {leastTop, clips}) {
  const sorted = values.filter((value) => value > 0).sort((a, b) => a - b);
  const usual = clips ? 4 * sorted[Math.floor(0.9 * (sorted.length - 1))] : Infinity;
  return roundUp(sorted.length ? Math.max(leastTop, Math.min(sorted.at(-1), usual)) : leastTop);
}

function figure(chart, points) {
  const {title, series, format} = chart;
  const values = points.map((point) => Math.max(...series.map((name) => point[name] ?? 0)));
  const [top, peak] = [axisTop(values, chart), Math.max(...values)];
  const span = Math.max(MIN_SPAN_S, points.at(-1).time - points[0].time);
  const legend = (name, index) =>
    element("span", {class: `series-${index}`}, element("b", {}, format(points.at(-1)[name]) ?? "–"), ` ${name}`);
  return element("figure", {},
    element("h2", {}, title),
    element("div", {class: "legend"}, ...series.map(legend)),
    element("div", {class: "axis"}, element("span", {}, format(top)), peak > top ? `peak ${format(peak)}` : null),
    element("svg", {viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": true},
      ...series.map((name, index) => element("path", {class: `series-${index}`, d: curve(points, name, top, span)}))),
    element("div", {class: "axis"}, element("span", {}, `${duration(span)} ago`), "now"));
}

// Each of the console's samples of a topic or subscription is a time, a counter and maybe gauges. `name` is for the counter's rate.
function pointsOf(samples, name, lagName = "in Kafka") {
  const points = samples.map(([time, value, lag, inbox], index) => {
    const [before, valueBefore] = samples[index - 1] ?? [];
    const rate = value >= valueBefore && time - before < MAX_GAP_S ? (value - valueBefore) / (time - before) : null;
    return {time, [name]: rate, [lagName]: lag, "in the inbox": inbox};
  });
  return points.length ? points : [{time: 0}];
}

export const topicChart = (samples) => figure({...CHARTS[0], series: ["published"]}, pointsOf(samples, "published"));

export function subscriptionCharts(samples, {gets_outcomes}) {
  const lagName = gets_outcomes ? "before the inbox" : "in Kafka";
  return [OF_SUBSCRIPTIONS[0], {...OF_SUBSCRIPTIONS[1], title: "Lag", series: [lagName, "in the inbox"]}]
    .map((chart) => figure(chart, pointsOf(samples, "consumed", lagName)));
}

export function addSample(sample) {
  if (sample.time - previous?.time > MAX_GAP_S) interruptCharts();
  points = points.filter((point) => point.time > sample.time - MAX_SPAN_S && point.time < sample.time);
  points.push(pointOf(sample, previous));
  previous = sample;
}

// A copy that publishes nothing has only the curves of what it consumes.
export function showCharts(hasSubscriptions) {
  const publishes = points.some(({enqueued, pending, parked}) => enqueued || pending || parked);
  const ofMessages = isManaged() ? [{...CHARTS[1], series: ["pending"]}] : CHARTS;
  const charts = hasSubscriptions ? [...(publishes ? ofMessages : []), ...OF_SUBSCRIPTIONS] : ofMessages;
  show(byId("charts"), ...charts.map((chart) => figure(chart, points)));
}

// Leaves a gap for the time in which the page takes no samples.
export function interruptCharts() {
  if (previous) points.push({time: previous.time});
  previous = null;
}
