// Finds messages by id or key, and shows what outbox.explain() says of each. It also finds the records that subscriptions have not finished.

import {parameter, setParameters} from "./address.js";
import {canonical, fromText} from "./bytes.js";
import {actions} from "./dead_letters.js";
import {attempt, byId, count, element, isManaged, linked, messageLink, onSubmit, show, stateBadge, table, time, topicLink} from "./dom.js";
import {getPage, showList} from "./list.js";
import {getOfMessage} from "./message.js";
import {columnsWithSubscription} from "./records.js";
import {isWaiting, withdrawButton} from "./withdraw.js";

// The console sends so many messages of a key.
const MAX_FOUND = 20;
const CUT = `Only the newest ${MAX_FOUND} messages of this key are listed. Older ones may be waiting too, and are not withdrawn here: `
  + "the page of a paused topic lists them all.";

const COLUMNS = {
  "Message id": (message) => messageLink(message.id),
  "Topic": (message) => message.topic && topicLink(message.topic),
  "State": (message) => stateBadge(message.state),
  "Enqueued": (message) => time(message.enqueued_at),
  "Explanation": (message) => element("div", {}, linked(message.explanation), message.unsettled ? actions(message.id) : null,
    mayWithdraw && isWaiting(message) ? withdrawButton("Withdraw…", [message], finished?.isCut && CUT) : null),
};

let rows = [];
// The search of a link waits for the first refresh, which tells the kind of database.
let isDue = false;
let foundRecords = 0;
let mayWithdraw = false;
// It is null until a search has all its rows, so that nobody withdraws a part of them for the whole.
let finished = null;

function showFound() {
  if (!rows.length) return;
  // In a consumer's database, the id of a record is unknown to the log.
  byId("found").hidden = foundRecords > 0 && rows.every(({state}) => state === "unknown");
  const waiting = mayWithdraw && finished ? rows.filter(isWaiting) : [];
  const all = waiting.length > 1 ? withdrawButton(`Withdraw these ${waiting.length} waiting…`, waiting, finished.isCut && CUT) : null;
  show(byId("found"), element("div", {class: "bar"}, all), table({rows, key: (message) => message.id, columns: COLUMNS}));
}

// PostgreSQL also takes a UUID in braces, in capitals and without hyphens.
function asId(text) {
  const groups = text.trim().toLowerCase().replace(/^\{|-|\}$/g, "").match(/^(.{8})(.{4})(.{4})(.{4})(.{12})$/)?.slice(1);
  return groups && /^[0-9a-f]+$/.test(groups.join("")) ? groups.join("-") : null;
}

function summary(ids, id, by) {
  if (ids.length >= MAX_FOUND) return `The newest ${MAX_FOUND} messages of this key. It may have more.`;
  if (isManaged() && !id) return `This key has ${count(ids.length, "message")} waiting for Kafka or for an answer. This database keeps no others.`;
  if (ids.length) return `This key has ${count(ids.length, "message")}.`;
  if (id) return "";
  return `No message in the log has these bytes as its key.${by === "text" ? " A key in Avro or Protobuf has to be given in base64." : ""}`;
}

// A UUID may be the id of one message and the key of others.
async function search() {
  const [by, text] = [byId("search-by").value, byId("search-text").value];
  if (by !== (parameter("by") || "text") || text !== parameter("text")) setParameters({by, text});
  const found = (rows = []);
  finished = null;
  show(byId("found"));
  const add = async (id) => (found.push({id, ...(await getOfMessage("explain", {id}))}), showFound());
  const id = by === "text" && asId(text);
  if (id) await add(id);
  const ids = await getOfMessage("search", {key: by === "text" ? fromText(text) : canonical(text)});
  if (ids.length && found[0]?.state === "unknown") found.pop();
  // Behind a large backlog one explanation takes a second, so each is shown as it comes.
  for (const other of ids) if (!found.some((row) => row.id === other)) await add(other);
  if (rows !== found) return "";
  finished = {isCut: ids.length >= MAX_FOUND};
  showFound();
  return summary(ids, id, by);
}

function getRecords() {
  const text = parameter("text");
  const filters = parameter("by") === "base64" ? {key: canonical(text)} : {key: fromText(text), id: text.trim(), uuid: asId(text)};
  return filters.key ? getPage("found-records", {route: "records-page", filters}) : null;
}

export const searchPage = {
  title: () => "Find a message",
  enter() {
    byId("search-by").value = parameter("by") === "base64" ? "base64" : "text";
    byId("search-text").value = parameter("text");
    byId("search-outcome").textContent = "";
    rows = [];
    isDue = Boolean(parameter("text"));
  },
  // A dead letter has buttons, so it is followed until it is published or discarded.
  async load({overview, consumers}) {
    for (const row of rows.filter(({unsettled, wasDead, state}) => unsettled || (wasDead && isWaiting({state}))))
      Object.assign(row, await getOfMessage("explain", {id: row.id}), {wasDead: true});
    return overview.operator && consumers.subscriptions.length ? getRecords() : null;
  },
  draw(state, records) {
    if (isDue) {
      isDue = false;
      attempt(byId("search-outcome"), search);
    }
    foundRecords = records?.total ?? 0;
    showList("found-records", {title: "Records of subscriptions", rows: [], ...records, key: (record) => record.id,
      columns: columnsWithSubscription(state), hasTextFilter: false});
    mayWithdraw = state.setup.may.includes("withdraw");
    showFound();
  },
};

onSubmit(byId("search"), byId("search-outcome"), search);
