// The problems of the databases that the page does not show, for its overview.

import {database, get, isSource} from "./api.js";
import {count, redraw} from "./dom.js";
import {headingOf} from "./problems.js";

// The console closes a connection that is unused for a third of this time.
const PAUSE_MS = 60000;
const MAX_NAMED = 3;

const found = new Map();
const forbidden = new Set();

export const otherProblems = () => [...found.values()].filter(Boolean);

// A role need not have rights in each database, and each refusal is an error in the log of its server.
async function problemOf(name, db) {
  const shared = {tone: "warning", kind: `database ${db}`, key: `database ${db}`, href: `?db=${db}`};
  try {
    // The alerts of a managed database are those of its relay.
    const alerts = (await get("setup", {db})).is_managed ? [] : await get("open-alerts", {db});
    const text = alerts.slice(0, MAX_NAMED).map(headingOf).join(". ");
    return alerts.length ? {...shared, title: `Database ${name} has ${count(alerts.length, "open alert")}`, text} : null;
  } catch (error) {
    if (error.status === 403) forbidden.add(db);
    return [401, 403].includes(error.status) ? null : {...shared, title: `Database ${name} cannot be read`, text: error.message};
  }
}

// They are asked one after the other, since a browser has few connections.
export async function watchOthers(names) {
  if (document.body.matches(".signed-out")) return;
  for (const [db, name] of names.entries()) {
    if (String(db) === database || isSource(name) || forbidden.has(db)) continue;
    const before = found.get(db)?.title;
    if (found.set(db, await problemOf(name, db)).get(db)?.title !== before) redraw();
  }
  setTimeout(watchOthers, PAUSE_MS, names);
}
