// The list of captured and mirrored tables, and the page of one table, where its owner verifies and repairs it.

import {get} from "./api.js";
import {subscriptionButton} from "./commands.js";
import {
  badge, breakable, byId, card, compareNames, count, element, facts, link, linked, muted, number, show, stateBadge, tableLink, time, topicLink,
} from "./dom.js";
import {showList, visibleRows} from "./list.js";
import {CAPTURE, MIRROR, repairTools, SOURCE_CAPTURE} from "./repairs.js";

const MAX_NAMED = 6;
const LOCKED = "Another session has locked a table, as a migration does. Columns and problems are updated when the lock is released.";

// The definitions that were read last, by table. They are shown while a lock keeps the view from being read.
const definitions = new Map();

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

export const hasFollower = ({workers}) => workers.some(({process}) => process === "outbox follower");

// The follower removes such a problem, so it asks for nobody.
export const isTended = ({problem}) => Boolean(problem?.endsWith("outbox will see to it."));

// A problem begins with what a title or a badge says already.
export const withoutLead = (problem) =>
  problem?.replace(/^.*? may differ from (?:table|topic) .*?: (.)/, (_, first) => first.toUpperCase());

// The metrics name every captured table, also to a monitor.
export async function getCaptures({overview, setup, warnings}) {
  if (setup.is_managed) return [];
  const rows = overview.series.filter(({name}) => name === "outbox_capture_broken")
    .map(({labels, value}) => ({source: labels.table, topic: labels.topic, isBroken: value > 0}));
  if (overview.operator && hasFollower(overview) && rows.some((row) => row.isBroken)) {
    // Without an answer the tables are shown as broken, and the rest of the page stays.
    await readDefinitions().catch(() => {});
    for (const row of rows) row.problem = definitions.get(row.source)?.problem;
  }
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
const causeOf = ({problem}) => withoutLead(problem)?.split(/\. (?=[A-Z])/)[0];

function stateOf({problem, isBroken = Boolean(problem), forgets}) {
  if (isBroken) return isTended({problem}) ? ["neutral", "being repaired"] : ["warning", "may differ"];
  return forgets ? ["warning", "topic forgets rows"] : ["good", "ok"];
}

const following = ({work, verified_at}) =>
  element("div", {class: "muted"}, ...(work ? ["Work: ", linked(work)] : verified_at ? ["Last compared ", time(verified_at)] : []));

const CAPTURES = {
  "Table": (row) => element("div", {}, tableLink(row.source), row.topic === row.source ? null : element("div", {class: "muted"}, "to ", topicLink(row.topic))),
  "State": (row) => element("div", {}, badge(...stateOf(row)), " ", deadLink(row),
    element("div", {class: "muted"}, row.isBroken ? linked(causeOf(row)) : null), following(row)),
  "Columns": (row) => names(row.published, MAX_NAMED),
  "Left out": (row) => names(row.leftOut, MAX_NAMED),
  "Backfill": backfill,
};

const MIRRORS = {
  "Table": (row) => element("div", {}, row.target ? tableLink(row.target) : muted("dropped"), element("div", {class: "muted"}, "from ", topicLink(row.topic))),
  "State": (row) => element("div", {}, row.problem && row.state === "running" ? null : stateBadge(row.state),
    " ", row.problem ? badge(...stateOf(row)) : null,
    " ", row.dead ? link("#consumers", badge("bad", count(row.dead, "dead record"))) : null,
    element("div", {class: "muted"}, linked(row.reason ?? causeOf(row))), following(row)),
  "Columns": (row) => names(row.columns, MAX_NAMED),
  "Left out": (row) => names(row.left_out, MAX_NAMED),
  "Lag": (row) => number(row.lag),
};

// This is also the subject of its alert.
const nameAtSource = ({source, table_name}) => `${source}: ${table_name}`;

const SOURCE_CAPTURES = {
  "Table": (row) => tableLink(nameAtSource(row)),
  "State": (row) => element("div", {}, badge(...stateOf(row)), element("div", {class: "muted"}, linked(causeOf(row)))),
  "Topic": (row) => topicLink(row.topic),
};

const FOLLOWED = {
  "Schema": (row) => row.schema,
  "State": (row) => element("div", {}, badge(...(row.problem ? ["warning", "held up"] : ["good", "ok"])), element("div", {class: "muted"}, linked(row.problem))),
  "Side": (row) => row.side,
  "Copied until": (row) => time(row.copied_until),
  "Role": (row) => row.role,
  "Origin": (row) => row.origin,
};

const LEFT_OUT = {"Table": (row) => `${row.schema}.${row.name}`, "Reason": (row) => linked(row.reason)};

const isTroubled = (row) => Boolean(row.problem || row.dead || row.reason);

const captureList = (rows) => ({rows, key: (row) => row.source, text: (row) => [row.source, row.topic, stateOf(row)[1]]});

export const tablesPage = {
  title: () => "Tables",
  load: ({overview, captures}) => Promise.all([
    overview.operator && readDefinitions(visibleRows("captures", captureList(captures)).rows.map((row) => row.source)),
    overview.operator && hasFollower(overview) ? get("followed") : null,
  ]),
  draw({overview, captures, sourceCaptures, mirrors, topics}, [note, followed] = []) {
    const {rows, total} = visibleRows("captures", captureList(captures));
    byId("note").textContent = note || "";
    const hint = overview.operator ? "outbox.capture() publishes the changes of a table." : "Only operators see mirrors and the tables of sources.";
    showList("captures", {title: "Captured tables", rows: rows.map((row) => completed(row, topics)), total, key: (row) => row.source, columns: CAPTURES,
      empty: sourceCaptures.length + mirrors.length ? null : `No table is captured in this database. ${hint}`});
    showList("source-captures", {title: "Tables of sources", rows: sourceCaptures, key: nameAtSource, columns: SOURCE_CAPTURES,
      text: (row) => [nameAtSource(row), row.topic, stateOf(row)[1]]});
    showList("followed", {title: "Followed schemas", rows: followed?.schemas ?? [], key: (row) => row.topic, columns: FOLLOWED});
    showList("left-out", {title: "Tables that are left out", rows: followed?.left_out ?? [], key: (row) => `${row.side} ${row.schema}.${row.name}`,
      columns: LEFT_OUT});
    mirrors.sort((a, b) => isTroubled(b) - isTroubled(a));
    showList("mirrors", {title: "Mirrors", rows: mirrors, key: (row) => row.subscription, columns: MIRRORS, text: (row) => [row.target, row.topic, row.state]});
  },
};

const warning = (text) => element("div", {}, text && element("p", {class: "problem warning"}, linked(text)));

const captureCard = (row, may) => card("Capture", warning(row.problem ?? (row.isBroken ? "The topic may differ from the table." : null)), warning(row.topic_warning),
  element("dl", {}, ...facts({
    "Topic": element("span", {}, topicLink(row.topic), " ", deadLink(row)), "Format": row.format, "Key": names(row.key), "Columns": names(row.published),
    "Left out": names(row.leftOut), "Condition": row.condition && element("code", {}, row.condition), "Backfill": backfill(row),
    "Last compared": time(row.verified_at), "Work": linked(row.work),
  })),
  ...repairTools(CAPTURE, {name: row.source, topic: row.topic, isOwner: row.is_owner, hasKey: row.key?.length}, may));

// The source checks the consent of the owner.
const sourceCard = (row, may) => card("Capture at a source", warning(row.problem),
  element("dl", {}, ...facts({"Source": link("#sources", row.source), "Topic": topicLink(row.topic)})),
  ...repairTools(SOURCE_CAPTURE,
    {name: nameAtSource(row), topic: row.topic, isOwner: true, hasKey: row.has_key, body: {source: row.source, table: row.table_name}}, may));

const mirrorCard = (row, may) => card("Mirror", warning(row.reason), warning(row.problem),
  element("dl", {}, ...facts({
    "Topic": topicLink(row.topic), "State": stateBadge(row.state), "Mode": row.mode, "Key": names(row.key), "Version column": row.version_column,
    "Columns": names(row.columns), "Fields left out": names(row.left_out), "Lag": number(row.lag), "Consumed": number(row.consumed),
    "Dead records": row.dead && link("#consumers", badge("bad", number(row.dead))), "Last compared": time(row.verified_at), "Work": linked(row.work),
  })),
  ...repairTools(MIRROR, {name: row.target, topic: row.topic, isOwner: row.is_owner, hasKey: row.key?.length}, may,
    subscriptionButton({name: row.subscription, state: row.state})));

export const tablePage = {
  title: (name) => `Table ${name}`,
  load: ({overview}, name) => overview.operator && readDefinitions([name]),
  draw({captures, sourceCaptures, mirrors, topics, setup}, note, name) {
    const cards = [
      ...captures.filter((row) => row.source === name).map((row) => captureCard(completed(row, topics), setup.may)),
      ...mirrors.filter((row) => row.target === name).map((row) => mirrorCard(row, setup.may)),
      ...sourceCaptures.filter((row) => nameAtSource(row) === name).map((row) => sourceCard(row, setup.may)),
    ];
    byId("note").textContent = note || "";
    show(byId("detail"), ...(cards.length ? cards : [element("p", {class: "muted"}, "This table is neither captured nor a mirror that this role may see.")]));
  },
};
