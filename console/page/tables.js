// The list of captured and mirrored tables, and the page of one table, where its owner verifies and repairs it.

import {get, post, WITHOUT_TIMEOUT} from "./api.js";
import {confirm, subscriptionButton} from "./commands.js";
import {
  attempt, badge, breakable, button, byId, card, compareNames, count, element, facts, link, linked, muted, number, redraw, refresh, show, stateBadge,
  tableLink, time, topicLink,
} from "./dom.js";
import {showList, visibleRows} from "./list.js";

const MAX_NAMED = 6;
const LOCKED = "Another session has locked a table, as a migration does. Columns and problems are updated when the lock is released.";

// The definitions that were read last, by table. They are shown while a lock keeps the view from being read.
const definitions = new Map();
// For each table that this page has verified or repaired, the paragraph with the result.
const results = new Map();
// The table that is being verified or repaired. The console does one at a time, and a waiting request would take one of the browser's
// few connections.
let busyTable = null;

// Returns a note if the definitions could not be read.
async function readDefinitions(names) {
  try {
    const rows = await get("captures", {tables: names ? JSON.stringify(names) : ""});
    if (!names) definitions.clear();
    for (const row of rows) definitions.set(row.source, row);
    return null;
  } catch (error) {
    if (error.status !== 409) throw error;
    return LOCKED;
  }
}

// The metrics name every captured table, also to a monitor. Version 0.3 of the extension has only the view.
export async function getCaptures({overview, setup, warnings}) {
  if (!setup.has_mirrors && overview.operator) await readDefinitions();
  const rows = setup.has_mirrors
    ? overview.series.filter(({name}) => name === "outbox_capture_broken").map(({labels, value}) => ({source: labels.table, topic: labels.topic, isBroken: value > 0}))
    : [...definitions.values()].map((row) => ({...row, isBroken: Boolean(row.problem)}));
  for (const row of rows) row.forgets = warnings.some(({topic}) => topic === row.topic);
  return rows.sort((a, b) => b.isBroken - a.isBroken || b.forgets - a.forgets || compareNames(a.source, b.source));
}

// In a name of `exclude`, a * stands for any text.
const matches = (pattern, name) => new RegExp(`^${pattern.replace(/[$()+.?[\\\]^{|}]/g, "\\$&").replace(/\*+/g, ".*")}$`, "s").test(name);

function completed(capture, topics) {
  const row = {...definitions.get(capture.source), ...capture, dead: topics.find(({topic}) => topic === capture.topic)?.dead};
  const isExcluded = (column) => row.exclude?.some((pattern) => matches(pattern, column));
  const isPublished = (column) => row.key.includes(column) || ((row.columns?.includes(column) ?? true) && !isExcluded(column));
  return {...row, published: row.all_columns?.filter(isPublished), leftOut: row.all_columns?.filter((column) => !isPublished(column))};
}

function names(columns, most = Infinity) {
  if (!columns) return null;
  if (!columns.length) return muted("none");
  return element("span", {}, breakable(columns.slice(0, most).join(", ")), columns.length > most ? muted(` and ${columns.length - most} more`) : null);
}

function backfill({all_columns, backfill_rows: rows, backfill_started_at: started, backfill_advanced_at, backfill_finished_at: finished, estimated_rows}) {
  if (!started) return all_columns && muted("none");
  if (finished) return element("span", {}, count(rows ?? 0, "row"), muted(", finished ", time(finished)));
  const max = estimated_rows > rows ? estimated_rows : null;
  return element("div", {}, max && element("progress", {value: rows ?? 0, max}), count(rows ?? 0, "row"), max && ` of about ${number(max)}`,
    muted(", not finished; last progress ", time(backfill_advanced_at ?? started)));
}

const deadLink = ({dead, topic}) => (dead ? link(`#dead/${topic}`, badge("bad", count(dead, "dead letter"))) : null);

// The advice after the cause is on the table's page.
const causeOf = ({problem}) => problem?.replace(/^topic ".*?" may differ from table .*?: /, "").split(/\. (?=[A-Z])/)[0];

const stateOf = ({isBroken, forgets}) => (isBroken ? ["warning", "may differ"] : forgets ? ["warning", "topic forgets rows"] : ["good", "ok"]);

const CAPTURES = {
  "Table": (row) => element("div", {}, tableLink(row.source), row.topic === row.source ? null : element("div", {class: "muted"}, "to ", topicLink(row.topic))),
  "State": (row) => element("div", {}, badge(...stateOf(row)), " ", deadLink(row),
    element("div", {class: "muted"}, row.isBroken ? linked(causeOf(row)) : null)),
  "Columns": (row) => names(row.published, MAX_NAMED),
  "Left out": (row) => names(row.leftOut, MAX_NAMED),
  "Backfill": backfill,
};

const MIRRORS = {
  "Table": (row) => element("div", {}, row.target ? tableLink(row.target) : muted("dropped"), element("div", {class: "muted"}, "from ", topicLink(row.topic))),
  "State": (row) => element("div", {}, stateBadge(row.state), " ", row.problem ? badge("warning", "may differ") : null,
    " ", row.dead ? link("#consumers", badge("bad", count(row.dead, "dead record"))) : null,
    element("div", {class: "muted"}, linked(row.reason))),
  "Columns": (row) => names(row.columns, MAX_NAMED),
  "Left out": (row) => names(row.left_out, MAX_NAMED),
  "Lag": (row) => number(row.lag),
};

const captureList = (rows) => ({rows, key: (row) => row.source, text: (row) => [row.source, row.topic, stateOf(row)[1]]});

export const tablesPage = {
  title: () => "Tables",
  load: ({overview, captures}) => overview.operator && readDefinitions(visibleRows("captures", captureList(captures)).rows.map((row) => row.source)),
  draw({captures, mirrors, topics}, note) {
    const {rows, total} = visibleRows("captures", captureList(captures));
    byId("note").textContent = note || "";
    showList("captures", {title: "Captured tables", rows: rows.map((row) => completed(row, topics)), total, key: (row) => row.source, columns: CAPTURES,
      empty: "No table is captured. outbox.capture() publishes the changes of a table."});
    showList("mirrors", {title: "Mirrors", rows: mirrors, key: (row) => row.subscription, columns: MIRRORS, text: (row) => [row.target, row.topic, row.state]});
  },
};

// The work can take hours, so its result belongs to the table and survives a visit to another page.
function runFor(table, work) {
  if (!results.has(table)) results.set(table, element("p", {id: "table-result", role: "status"}));
  busyTable = table;
  attempt(results.get(table), work).then(() => ((busyTable = null), redraw(), refresh()));
  redraw();
}

const now = () => time(new Date().toISOString()).textContent;

async function verify(table) {
  const result = await post("verify-table", {table}, WITHOUT_TIMEOUT);
  const kinds = {missing: "missing on the topic", stale: "stale on the topic", extra: "on the topic without a row"};
  const faults = Object.entries(kinds).filter(([kind]) => result[kind])
    .map(([kind, words]) => `${number(result[kind])} ${words}, such as ${result[`${kind}_keys`].join(", ")}`);
  if (faults.length) throw new Error([`At ${now()} the topic differed from the table, which had ${count(result.rows, "row")}:`, ...faults].join("\n"));
  return `At ${now()} the topic equalled the table, which had ${count(result.rows, "row")}.`;
}

function ownerButtons({source: table, topic, is_owner, key}, may) {
  if (!may.includes("repair") || !key?.length) return [];
  if (!is_owner) return [muted("Only the owner of the table may verify and repair it.")];
  if (busyTable) return busyTable === table ? [] : [muted("Table ", tableLink(busyTable), " is being verified or repaired. This one can be next.")];
  const question = {
    heading: `Repair topic "${topic}"?`, verb: "Repair",
    text: `The rows of ${table} that are missing or stale on the topic are published as they are now, and replace the dead letters of the table. `
      + "Consumers receive them, and that cannot be undone.",
    option: "Also delete the keys that have no row. Leave this off if another database feeds the same topic.",
  };
  const repair = (deletes) => runFor(table, () => post("repair", {table, deletes}, WITHOUT_TIMEOUT).then(() => `The repair finished at ${now()}.`));
  return [button("Verify", () => runFor(table, () => verify(table))), button("Repair…", () => confirm(question, repair))];
}

const warning = (text) => element("div", {}, text && element("p", {class: "problem warning"}, linked(text)));

const captureCard = (row, may) => card("Capture", warning(row.problem ?? (row.isBroken ? "The topic may differ from the table." : null)), warning(row.topic_warning),
  element("dl", {}, ...facts({
    "Topic": element("span", {}, topicLink(row.topic), " ", deadLink(row)), "Format": row.format, "Key": names(row.key), "Columns": names(row.published),
    "Left out": names(row.leftOut), "Condition": row.condition && element("code", {}, row.condition), "Backfill": backfill(row),
  })),
  element("div", {class: "bar"}, ...ownerButtons(row, may)), results.get(row.source)?.cloneNode(true));

const mirrorCard = (row) => card("Mirror", warning(row.reason), warning(row.problem),
  element("dl", {}, ...facts({
    "Topic": topicLink(row.topic), "State": stateBadge(row.state), "Mode": row.mode, "Key": names(row.key), "Version column": row.version_column,
    "Columns": names(row.columns), "Fields left out": names(row.left_out), "Lag": number(row.lag), "Consumed": number(row.consumed),
    "Dead records": row.dead && link("#consumers", badge("bad", number(row.dead))),
  })),
  element("div", {class: "bar"}, subscriptionButton({name: row.subscription, state: row.state})));

export const tablePage = {
  title: (name) => `Table ${name}`,
  load: ({overview}, name) => overview.operator && readDefinitions([name]),
  draw({captures, mirrors, topics, setup}, note, name) {
    const cards = [
      ...captures.filter((row) => row.source === name).map((row) => captureCard(completed(row, topics), setup.may)),
      ...mirrors.filter((row) => row.target === name).map(mirrorCard),
    ];
    byId("note").textContent = note || "";
    show(byId("detail"), ...(cards.length ? cards : [element("p", {class: "muted"}, "This table is neither captured nor a mirror that this role may see.")]));
  },
};
