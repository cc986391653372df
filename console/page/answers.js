// The requests of a refresh, whose answers all pages share. index.html loads this file first, so that the database works on them while
// the browser loads the other scripts.

import {get} from "./api.js";
import {requestOfManaged} from "./managed.js";

const LOGGED_PAUSE_MS = 60000;
let logged = [];
let loggedAt = -Infinity;

export const metric = (overview, name, le) => overview.metrics.find((m) => m.name === name && (!le || m.le === le))?.value;

// The names and prefixes that are paused. They are taken from the metrics, which a monitor can read too.
export const pausesOf = (overview) => overview.series.filter(({name}) => name === "outbox_topic_paused").map(({labels}) => labels.topic);

export const covers = (pause, topic) => (pause.endsWith("*") ? topic.startsWith(pause.slice(0, -1)) : topic === pause);

export const pauseOf = (overview, topic) => pausesOf(overview).find((pause) => covers(pause, topic));

export const isDatabasePaused = (overview) => overview.workers.some(({state, code}) => state === "paused" && code !== "disabled");

// The topics of the log are asked for rarely, and no refresh waits for them.
function readLogged() {
  if (performance.now() - loggedAt < LOGGED_PAUSE_MS) return;
  loggedAt = performance.now();
  get("logged-topics").then((topics) => (logged = topics), () => {});
}

// The first request reads the consumers on another connection, beside the overview. Later ones must not wait behind a search.
async function request(isFirst) {
  const setup = await get("setup");
  document.body.classList.toggle("managed", setup.is_managed);
  if (setup.is_managed) return requestOfManaged(setup);
  const getConsumers = () => get("consumers");
  const firstConsumers = isFirst && setup.may.includes("waive_ack") ? get("first-consumers") : null;
  firstConsumers?.catch(() => {}); // Its failure counts only for an operator, below.
  const overview = await get("overview", {long: 1});
  const {operator} = overview;
  if (operator) readLogged();
  const [known, consumers, mirrors, warnings, sourceCaptures] = await Promise.all([
    operator ? get("topics") : overview.failures,
    operator ? (firstConsumers?.catch(getConsumers) ?? getConsumers()) : null,
    operator ? get("mirrors") : [],
    operator && metric(overview, "outbox_capture_broken") != null ? get("topic-warnings") : [],
    operator && overview.sources.length ? get("source-captures") : [],
  ]);
  // A backlog that is too slow to count must not take the rest of the page with it.
  const backlog = metric(overview, "outbox_pending_messages") === 0 ? [] : await get("backlog").catch(() => null);
  return {overview, setup, known, logged, backlog, consumers, mirrors, warnings, sourceCaptures};
}

let early = request(true);
early.catch(() => {}); // The first caller of getAnswers() gets the error.

export function getAnswers() {
  const answers = early ?? request();
  early = null;
  return answers;
}
