// A list with a title, a filter and pages. The filter of the list `id` is the parameter `id` of the address, and its page is `id-page`.

import {parameter, setParameters} from "./address.js";
import {get} from "./api.js";
import {button, byId, element, muted, number, show, table} from "./dom.js";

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

// The same for a list that the database filters and divides. A list that has shrunk below the wanted page shows its last one.
export async function getPage(id, route, more = {}) {
  const fetchPage = (page) =>
    get(route, {page: JSON.stringify({...more, text: parameter(id).trim(), offset: (page - 1) * PAGE_SIZE, limit: PAGE_SIZE})});
  const wanted = pageOf(id, Number.MAX_SAFE_INTEGER, PAGE_SIZE);
  const answer = await fetchPage(wanted);
  return wanted > lastPage(answer.total, PAGE_SIZE) ? fetchPage(lastPage(answer.total, PAGE_SIZE)) : answer;
}

function pager(id, total, size) {
  const page = pageOf(id, total, size);
  // A button is updated in place and keeps its first listener, so its target is an attribute.
  const turn = (text, to) => button(text, (event) => setParameters({[`${id}-page`]: event.target.dataset.to}),
    {"data-to": to, ...(to < 1 || to > lastPage(total, size) ? {disabled: ""} : {})});
  return element("div", {class: "pager"}, muted(`${number((page - 1) * size + 1)}–${number(Math.min(page * size, total))} of ${number(total)}`),
    ...(total > size ? [turn("Previous", page - 1), turn("Next", page + 1)] : []));
}

// `total` says that the rows are one page already. A list without rows is hidden, unless it has a text for that case.
export function showList(id, list) {
  const {title, key, columns, empty, size = PAGE_SIZE} = list;
  const {rows, total} = list.total == null ? visibleRows(id, list) : list;
  const input = (event) => setParameters({[id]: event.target.value, [`${id}-page`]: ""});
  const filter = element("input",
    {type: "search", value: parameter(id), input, placeholder: "Filter", "aria-label": `Filter: ${title}`, autocapitalize: "off", spellcheck: false});
  byId(id).hidden = !total && !empty && !parameter(id);
  show(byId(id),
    element("div", {class: "bar title"}, element("h2", {}, title), total || parameter(id) ? filter : null),
    table({rows, key, columns, empty: parameter(id) ? "Nothing matches the filter." : empty}),
    ...(total ? [pager(id, total, size)] : []));
}
