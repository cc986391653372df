// The address of a view is #PAGE or #PAGE/NAME, and after a "?" the filter and the page number of each list.

import {redraw} from "./dom.js";

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export function address() {
  const [, path, page, name = "", query = ""] = location.hash.match(/^#?(([^/?]*)(?:\/([^?]*))?)(?:\?(.*))?$/s);
  return {path, page, name: decoded(name), parameters: new URLSearchParams(query)};
}

export const parameter = (name) => address().parameters.get(name) ?? "";

// An empty value removes its parameter. Typing into a filter adds nothing to the browser's history.
export function setParameters(values, path = address().path) {
  const {parameters} = address();
  for (const [name, value] of Object.entries(values)) {
    if (value === "") parameters.delete(name);
    else parameters.set(name, value);
  }
  history.replaceState(null, "", `#${path}${String(parameters) && "?"}${parameters}`);
  redraw();
}
