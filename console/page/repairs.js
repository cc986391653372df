// The buttons that compare a table with its topic and repair what differs, and their results.

import {post, WITHOUT_TIMEOUT} from "./api.js";
import {confirm} from "./dialog.js";
import {attempt, button, count, element, muted, number, redraw, refresh, tableLink, time} from "./dom.js";

const OF_TOPIC = {
  faults: {missing: "missing on the topic", stale: "stale on the topic", extra: "on the topic without a row"},
  question: (table, topic) => ({
    heading: `Repair topic "${topic}"?`,
    text: `The rows of ${table} that are missing or stale on the topic are published as they are now, and replace the dead letters of the table. `
      + "Consumers receive them, and that cannot be undone.",
    option: "Also delete the keys that have no row. Leave this off if another database feeds the same topic.",
  }),
};

// The names of the routes are those of the SQL functions.
export const CAPTURE = {...OF_TOPIC, verify: "verify-table", repair: "repair"};
export const SOURCE_CAPTURE = {...OF_TOPIC, verify: "verify-source-table", repair: "repair-source-table"};
export const MIRROR = {
  verify: "verify-mirror", repair: "repair-mirror",
  faults: {missing: "missing in the table", stale: "stale in the table", extra: "in the table without a record"},
  question: (table, topic) => ({
    heading: `Repair table ${table}?`,
    text: `The rows that are missing or stale are written as topic "${topic}" has them. The mirror waits meanwhile, and that cannot be undone.`,
    option: "Also delete the rows that have no record. Leave this off if the topic may have forgotten rows.",
  }),
};

// For each table that this page has verified or repaired, the paragraph with the result.
const results = new Map();
// The table that is being verified or repaired. The console does one at a time, and a waiting request would take one of the browser's
// few connections.
let busyTable = null;

// The work can take hours, so its result belongs to the table and survives a visit to another page.
function runFor(table, key, work) {
  if (!results.has(key)) results.set(key, element("p", {id: "table-result", role: "status"}));
  busyTable = table;
  attempt(results.get(key), work).then(() => ((busyTable = null), redraw(), refresh()));
  redraw();
}

const now = () => time(new Date().toISOString()).textContent;

async function verify(kind, body) {
  const result = await post(kind.verify, body, WITHOUT_TIMEOUT);
  const faults = Object.entries(kind.faults).filter(([fault]) => result[fault])
    .map(([fault, words]) => `${number(result[fault])} ${words}, such as ${result[`${fault}_keys`].join(", ")}`);
  if (faults.length) throw new Error([`At ${now()} the topic differed from the table, which had ${count(result.rows, "row")}:`, ...faults].join("\n"));
  return `At ${now()} the topic equalled the table, which had ${count(result.rows, "row")}.`;
}

// A table may be both a mirror and captured.
const keyOf = (kind, name) => `${kind.verify} ${name}`;

function buttons(kind, {name, topic, isOwner, hasKey, body = {table: name}}, may) {
  if (!may.includes(kind.repair.replaceAll("-", "_")) || !hasKey) return [];
  if (!isOwner) return [muted("Only the owner of the table may verify and repair it.")];
  if (busyTable) return busyTable === name ? [] : [muted("Table ", tableLink(busyTable), " is being verified or repaired. This one can be next.")];
  const run = (work) => runFor(name, keyOf(kind, name), work);
  const repair = (deletes) => run(() => post(kind.repair, {...body, deletes}, WITHOUT_TIMEOUT).then(() => `The repair finished at ${now()}.`));
  const question = {verb: "Repair", ...kind.question(name, topic)};
  return [button("Verify", () => run(() => verify(kind, body))), button("Repair…", () => confirm(question, repair))];
}

export const repairTools = (kind, table, may, ...further) =>
  [element("div", {class: "bar"}, ...further, ...buttons(kind, table, may)), results.get(keyOf(kind, table.name))?.cloneNode(true)];
