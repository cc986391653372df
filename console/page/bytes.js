// Keys and payloads are bytes. The page holds them as base64, and shows them as text where that loses nothing.

import {count, element} from "./dom.js";

function decode(base64) {
  try {
    return atob(base64);
  } catch {
    throw new Error("This is not valid base64.");
  }
}

// Removes line breaks and adds padding, so that equal bytes are equal strings.
export const canonical = (base64) => btoa(decode(base64));

export const sizeOf = (base64) => decode(base64).length;

export const fromText = (text) => btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

// Null for bytes that are not UTF-8 or have control characters, which a page hides. Shortened bytes may end inside a character.
function toText(base64, shortened = false) {
  const bytes = Uint8Array.from(decode(base64), (character) => character.charCodeAt(0));
  try {
    const text = new TextDecoder("utf-8", {fatal: true, ignoreBOM: true}).decode(bytes, {stream: shortened});
    return /[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

// A text area turns CR into LF.
export function toEditableText(base64, shortened = false) {
  const text = toText(base64, shortened);
  return text?.includes("\r") ? null : text;
}

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

// The console sends only the beginning of long JSON, and a number that is cut would look like another one.
export const jsonCode = (text, ...more) => text && element("code", {}, text, isJson(text) ? null : "…", ...more);

// The `part` ("key" or "payload") of a row, of which the console has sent the beginning. Avro comes decoded, as JSON.
export function preview(row, part) {
  const [base64, size, json] = [row[part], row[`${part}_size`], row[`${part}_json`]];
  if (json != null) return jsonCode(json, element("span", {class: "muted"}, ` (decoded from ${count(size, "byte")})`));
  if (row[`${part}_removed`]) return element("span", {class: "muted"}, "only in Kafka");
  if (!size) return element("span", {class: "muted"}, size === 0 ? "empty" : {key: "no key", payload: "tombstone"}[part]);
  const shortened = sizeOf(base64) < size;
  return element("code", {}, toText(base64, shortened) ?? `base64: ${canonical(base64)}`, shortened ? `… (${count(size, "byte")})` : null);
}

// JSON.stringify() would round large numbers and reorder keys, so the tokens are kept as they are. Any other text stays unchanged.
export function indented(text) {
  if (!isJson(text)) return text;
  let depth = 0;
  const newLine = (step) => `\n${"  ".repeat(Math.min((depth += step), 20))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    if (token === ",") return token + newLine(0);
    return token === ":" ? ": " : token.trim();
  });
}

// As preview(), but as a block in which JSON is indented.
export function block(row, part) {
  const code = preview(row, part);
  if (code.tagName !== "CODE") return code;
  code.firstChild.data = indented(code.firstChild.data);
  return element("pre", {tabindex: 0}, code);
}
