// A list with a title, a filter, pages and actions. The filter of the list `id` is the parameter `id` of the address, and its page is `id-page`.

import {parameter, setParameters} from "./address.js";
import {get} from "./api.js";
import {act} from "./dialog.js";
import {attempt, button, byId, element, muted, number, show, table} from "./dom.js";

const PAGE_SIZE = 20;

const lastPage = (total, size) => Math.max(1, Math.ceil(total / size));

const pageOf = (id, total, size) => Math.min(Math.max(parseInt(parameter(`${id}-page`)) || 1, 1), lastPage(total, size));

// The rows of the present page, and how many pass the filter. `text` gives the values of a row that the filter looks at.
export function visibleRows(id, {rows, key, text = (row) => [key(row)], size = PAGE_SIZE}) {
  const filter = parameter(id).trim().toLowerCase();
  const found = filter ? rows.filter((row) => text(row).join(" ").toLowerCase().includes(filter)) : rows;
  const page = pageOf(id, found.length, size);
  return {rows: found.slice((page - 1) * size, page * size), total: found.length};
}

// The same for a list that the database filters and divides. Its source has a route, filters, and these in `words`. A list that has
// shrunk below the wanted page shows its last one.
export async function getPage(id, {route, filters}) {
  const fetchPage = (page) => get(route, {page: JSON.stringify({...filters, offset: (page - 1) * PAGE_SIZE, limit: PAGE_SIZE})});
  const wanted = pageOf(id, Number.MAX_SAFE_INTEGER, PAGE_SIZE);
  let answer = await fetchPage(wanted);
  if (wanted > lastPage(answer.total, PAGE_SIZE)) answer = await fetchPage(lastPage(answer.total, PAGE_SIZE));
  return {total: answer.total, rows: answer.rows.filter(Boolean)};
}

// Only the last click opens the dialog, and only if the reader has not gone on meanwhile.
let clicks = 0;

export const actOnAll = (action, {route, filters, words}) => attempt(byId("outcome"), async () => {
  const [page, click] = [location.hash, ++clicks];
  const {total, rows: ids} = await get(route, {page: JSON.stringify({...filters, ids: true})});
  if (page !== location.hash || click !== clicks || byId("confirm").open) return "";
  if (!ids.length) return "Nothing matches any more.";
  const matching = Object.entries(words).filter(([, value]) => value).map(([name, value]) => `${name} "${value}"`).join(", ");
  const which = ids.length < total ? `the first of ${number(total)}` : "all";
  const subject = {topic: words.topic || undefined, error_code: words["error code"] || undefined, name: words.subscription};
  return act(action, ids, `These are ${which}${matching && ` with ${matching}`}. What comes later is left alone.`, subject);
});

const kindOf = (action) => (action.needsReason ? "danger" : null);

// A button for each action, in a row of a list. `run` gets the action.
export const actionButtons = (actions, run, suffix = "") =>
  element("div", {class: "actions"}, ...actions.map((action) => button(`${action.verb}${suffix}…`, () => run(action), {class: kindOf(action)})));

// A further filter of the list `id`, which is the parameter `name` of the address. With `choices`, it is a menu.
// `complete` rewrites a text when the reader leaves its field.
export function filterField(id, label, name, {choices, placeholder, complete}) {
  const value = parameter(name);
  const input = (event) => setParameters({[name]: event.target.value, [`${id}-page`]: ""});
  function change(event) {
    event.target.value = complete(event.target.value);
    input(event);
  }
  const option = ([choice, text]) => element("option", {"value": choice, "data-key": choice}, text);
  const offered = choices && (choices.some(([choice]) => choice === value) ? choices : [...choices, [value, value]]);
  const field = choices ? element("select", {name, change: input}, ...offered.map(option))
    : element("input", {name, input, ...(complete && {change}), value, placeholder, autocapitalize: "off", spellcheck: false});
  return element("label", {"data-key": name}, label, field);
}

// A browser moves the choice of a menu when options come and go, whatever their attributes say.
function showChoices(id) {
  for (const menu of byId(id).querySelectorAll(".filters select")) {
    if (menu.value !== parameter(menu.name)) menu.value = parameter(menu.name);
  }
}

// A node that is updated in place keeps its first listener, so listeners look their list up here.
const shown = new Map();

const boxesOf = (id) => [...byId(id).querySelectorAll("tbody input")];

const selectedOf = (id) => boxesOf(id).filter((box) => box.checked).map((box) => box.value);

function actOnList(id, verb, onAll) {
  const {actions, source} = shown.get(id);
  const action = actions.find((one) => one.verb === verb);
  if (onAll) actOnAll(action, source());
  else act(action, selectedOf(id));
}

// A selection has buttons of its own, so that a click meant for rows that have just gone does not reach all others.
function actionBar(id, {actions, rows, key, total}) {
  const selected = selectedOf(id).filter((value) => rows.some((row) => key(row) === value)).length;
  const change = ({target}) => boxesOf(id).forEach((box) => (box.checked = target.checked));
  const actionButton = (onAll) => (action) => button(`${action.verb} ${onAll ? `all ${number(total)}` : `${selected} selected`}…`,
    () => actOnList(id, action.verb, onAll), {"class": kindOf(action), "data-key": action.verb + onAll, ...(onAll && selected && {disabled: ""})});
  return element("div", {"class": "bar bulk", "data-key": "actions"},
    element("label", {}, element("input", {type: "checkbox", change}), " Select all shown"),
    ...actions.map(actionButton(true)), ...(selected ? actions.map(actionButton(false)) : []));
}

function showSelection(id) {
  const [selected, all] = [selectedOf(id).length, boxesOf(id).length];
  Object.assign(byId(id).querySelector(".bulk input"), {checked: selected === all, indeterminate: selected > 0 && selected < all});
}

function pager(id, total, size) {
  const page = pageOf(id, total, size);
  // A button is updated in place and keeps its first listener, so its target is an attribute.
  const turn = (text, to) => button(text, (event) => setParameters({[`${id}-page`]: event.target.dataset.to}),
    {"data-to": to, ...(to < 1 || to > lastPage(total, size) ? {disabled: ""} : {})});
  return element("div", {class: "pager"}, muted(`${number((page - 1) * size + 1)}–${number(Math.min(page * size, total))} of ${number(total)}`),
    ...(total > size ? [turn("Previous", page - 1), turn("Next", page + 1)] : []));
}

function textFilter(id, title) {
  const input = (event) => setParameters({[id]: event.target.value, [`${id}-page`]: ""});
  return element("input",
    {type: "search", value: parameter(id), input, placeholder: "Filter", "aria-label": `Filter: ${title}`, autocapitalize: "off", spellcheck: false});
}

// `total` says that the rows are one page already. Such a list may have `actions`, and then a function for its `source`. A list without
// rows is hidden, unless it has a text for that case. It has no text filter either, unless `hasTextFilter` is "always".
export function showList(id, list) {
  const {title, key, columns, empty, fields = [], actions = [], hasTextFilter = true, size = PAGE_SIZE} = list;
  const {rows, total} = list.total == null ? visibleRows(id, list) : list;
  const selects = actions.length > 0 && rows.length > 0;
  const box = (row) => element("input", {"type": "checkbox", "value": key(row), "aria-label": `Select ${key(row)}`});
  shown.set(id, list);
  byId(id).hidden = !total && !empty && !parameter(id);
  show(byId(id),
    element("div", {class: "bar title"}, element("h2", {}, title), hasTextFilter && (total || parameter(id) || hasTextFilter === "always") ? textFilter(id, title) : null),
    element("div", {class: "bar filters"}, ...fields),
    selects ? actionBar(id, list) : element("div"),
    table({rows, key, columns: selects ? {Select: box, ...columns} : columns, empty: parameter(id) ? "Nothing matches the filter." : empty}),
    ...(total ? [pager(id, total, size)] : []));
  byId(id).onchange = ({target}) => target.type === "checkbox" && showList(id, list);
  showChoices(id);
  if (selects) showSelection(id);
}
