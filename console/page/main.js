// Reads the state of the outbox again and again, and hands it to the parts of the page.

import {get} from "./api.js";
import {interruptCharts, metric, showCharts} from "./charts.js";
import {getDeadLetters, showDeadLetters} from "./dead_letters.js";
import {byId, show} from "./dom.js";
import {showFailure, showProblems} from "./problems.js";
import {enableSearch} from "./search.js";
import {showTables} from "./tables.js";

const MIN_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 15000;

async function refresh() {
  const overview = await get("overview");
  const dead = metric(overview, "outbox_dead_letters") ?? 0;
  const topics = overview.operator ? await get("topics") : overview.failures;
  const letters = overview.operator && dead ? await getDeadLetters() : [];
  show(byId("connection"), new Text(`database ${overview.database}, role ${overview.role}`));
  document.body.classList.toggle("operator", overview.operator);
  showProblems(overview, topics, letters);
  showCharts(overview);
  showDeadLetters(letters, topics, dead);
  showTables(overview, topics);
  Object.assign(byId("state"), {hidden: false, className: ""});
}

function markStale(error) {
  showFailure(error);
  interruptCharts();
  byId("state").className = "stale";
}

let wake = () => {};
for (const event of ["refresh", "visibilitychange"]) document.addEventListener(event, () => wake());
enableSearch();

for (;;) {
  const woken = new Promise((resolve) => (wake = resolve));
  const began = performance.now();
  await refresh().catch(markStale);
  // A database that answers slowly is asked less often, and so is one whose page nobody sees.
  const pause = document.hidden ? MAX_PAUSE_MS : 4 * (performance.now() - began);
  setTimeout(wake, Math.min(Math.max(pause, MIN_PAUSE_MS), MAX_PAUSE_MS));
  await woken;
}
