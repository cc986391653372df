// Finds messages by id or key, and shows what outbox.explain() says of each.

import {parameter, setParameters} from "./address.js";
import {get} from "./api.js";
import {canonical, fromText} from "./bytes.js";
import {actions} from "./dead_letters.js";
import {attempt, byId, count, element, linked, messageLink, onSubmit, show, stateBadge, table, time} from "./dom.js";

const COLUMNS = {
  "Message id": (message) => messageLink(message.id),
  "State": (message) => stateBadge(message.state),
  "Enqueued": (message) => time(message.enqueued_at),
  "Explanation": (message) => element("div", {}, linked(message.explanation), message.unsettled ? actions(message.id) : null),
};

let rows = [];

const showFound = () => rows.length && show(byId("found"), table({rows, key: (message) => message.id, columns: COLUMNS}));

async function idsOfKey(key) {
  try {
    return await get("search", {key});
  } catch (error) {
    if (error.status === 504) error.message += "\nA search by key reads the whole log. A search by message id does not.";
    throw error;
  }
}

async function search() {
  const [by, text] = [byId("search-by").value, byId("search-text").value];
  setParameters({by, text});
  const found = (rows = []);
  show(byId("found"));
  const ids = by === "id" ? [text.trim()] : await idsOfKey(by === "text" ? fromText(text) : canonical(text));
  // Behind a large backlog one explanation takes a second, so each is shown as it comes.
  for (const id of ids) {
    found.push({id, ...(await get("explain", {id}))});
    showFound();
  }
  if (by === "id") return "";
  if (ids.length) return `The newest ${count(ids.length, "message")} of this key.`;
  return `No message in the log has these bytes as its key.${by === "text" ? " A key in Avro or Protobuf has to be given in base64." : ""}`;
}

export const searchPage = {
  title: () => "Find a message",
  enter() {
    byId("search-by").value = parameter("by") || "id";
    byId("search-text").value = parameter("text");
    byId("search-outcome").textContent = "";
    rows = [];
    if (parameter("text")) attempt(byId("search-outcome"), search);
  },
  // A dead letter has buttons, so it is followed until it is published or discarded.
  async load() {
    for (const row of rows.filter(({unsettled, wasDead, state}) => unsettled || (wasDead && ["pending", "parked"].includes(state))))
      Object.assign(row, await get("explain", {id: row.id}), {wasDead: true});
  },
  draw: showFound,
};

onSubmit(byId("search"), byId("search-outcome"), search);
