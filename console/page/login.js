// The form to sign in, and the request to open the console's secret link. Each takes the place of the page and leaves the address
// alone, so that a link survives it.

import {database, get, isSource, post, signIn} from "./api.js";
import {byId, onSubmit} from "./dom.js";
import {onNewSecret} from "./secret.js";

function replacePage(id, title) {
  for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
  document.title = `${title} – outbox`;
  document.body.className = "signed-out";
  byId(id).hidden = false;
  onNewSecret(() => location.reload());
}

export function showLogin() {
  replacePage("login", "Sign in");
  byId("login-role").focus();
}

export const askForLink = () => replacePage("needs-link", "Open the console's link");

// A console without --login has no names.
function showChoices(names) {
  if (!names) return;
  const menu = byId("login-database");
  menu.replaceChildren(...names.map((name, index) => new Option(name, index)));
  menu.value = database;
  menu.parentElement.hidden = byId("login-end").hidden = names.length < 2;
  byId("logout").hidden = false;
  // A source has its own login, and a relay may need none.
  if (names.some(isSource)) menu.onchange = () => location.assign(`?db=${menu.value}`);
}

get("login").then(showChoices, () => {});

onSubmit(byId("login"), byId("login-outcome"), async () => {
  const chosen = byId("login-database").value || database;
  const name = byId("login-database").selectedOptions[0]?.text ?? "";
  await signIn({db: chosen, name}, byId("login-role").value.trim(), byId("login-password").value);
  if (chosen === database) location.reload();
  else location.assign(`?db=${chosen}`);
});

byId("logout").onclick = byId("login-end").onclick = () => post("logout", {}).finally(() => location.reload());
