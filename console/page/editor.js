// The dialog that shows one dead letter and resends it. Only the fields whose bytes have changed are sent as corrections.

import {get, post} from "./api.js";
import {canonical, fromText, indented, jsonCode, sizeOf, toEditableText} from "./bytes.js";
import {attempt, button, byId, count, element, facts, messageLink, onSubmit, time} from "./dom.js";

// The key or the payload. One that the console has shortened cannot be edited, only replaced from scratch.
class BytesField {
  constructor(letter, name, {label, nullLabel, rows}) {
    const size = letter[`${name}_size`];
    this.name = name;
    this.original = size == null ? null : canonical(letter[name]);
    this.shortened = size != null && sizeOf(this.original) < size;
    const text = toEditableText(this.original ?? "", this.shortened);
    this.encoding = text == null ? "base64" : "text";

    this.area = element("textarea", {id: `editor-${name}`, rows});
    Object.assign(this.area, {value: text ?? this.original, readOnly: this.shortened, hidden: size == null, selectionEnd: 0});
    // A line break at the end of a key would hardly be seen, and makes it another key.
    if (rows === 1) this.area.onkeydown = (event) => event.key !== "Enter" || event.shiftKey;
    this.format = element("select",
      {id: `editor-${name}-format`, "aria-label": `Format of the ${name}`, change: () => this.convert()},
      new Option("text"), new Option("base64"), new Option(nullLabel, "null"));
    Object.assign(this.format, {value: size == null ? "null" : this.encoding, disabled: this.shortened});

    const note = size == null ? null : `${count(size, "byte")} when it failed${this.shortened ? "; only the beginning is shown" : ""}`;
    const replace = this.shortened ? button("Replace", () => this.clear(), {id: `editor-${name}-replace`}) : null;
    this.node = element("div", {},
      element("div", {class: "bar"},
        element("label", {for: this.area.id}, label), this.format, element("span", {class: "muted"}, note), replace),
      this.area);
  }

  bytes() {
    return this.encoding === "text" ? fromText(this.area.value) : canonical(this.area.value);
  }

  clear() {
    Object.assign(this.area, {value: "", readOnly: false});
    this.format.disabled = false;
    this.area.focus();
    this.area.dispatchEvent(new Event("input", {bubbles: true}));
  }

  convert() {
    const wanted = this.format.value;
    this.area.hidden = wanted === "null";
    if (wanted === "null") return;
    this.format.value = this.encoding;
    attempt(byId("editor-outcome"), () => {
      const converted = wanted === "text" ? toEditableText(this.bytes()) : this.bytes();
      if (converted == null) throw new Error(`The ${this.name} is not plain text. Empty the field to type a text instead.`);
      this.area.value = converted;
      this.format.value = this.encoding = wanted;
    });
  }

  correction() {
    if (this.area.readOnly) return {};
    const bytes = this.format.value === "null" ? null : this.bytes();
    return bytes === this.original && !this.shortened ? {} : {[`${this.name}_base64`]: bytes};
  }
}

function factsOf(letter) {
  return facts({
    "Message id": messageLink(letter.message_id),
    "Enqueued": time(letter.enqueued_at),
    "Failed": time(letter.last_failed_at),
    "History": `${count(letter.attempts, "attempt")}, ${count(letter.resends, "resend")}, error code ${letter.error_code}`,
    "Order": letter.blocks_key && "Later messages of this key wait until it is resent or discarded.",
    "Key as JSON": jsonCode(letter.key_json),
    "Payload as JSON": letter.payload_json && element("pre", {}, jsonCode(indented(letter.payload_json))),
    "Headers": jsonCode(letter.headers),
  });
}

export async function openEditor(id, onResent) {
  const asked = (await get("setup")).time;
  const letter = await get("dead-letter", {id});
  if (!letter) throw new Error(`Message ${id} was resent or discarded already.`);
  const fields = [
    new BytesField(letter, "key", {label: "Key", nullLabel: "no key", rows: 1}),
    new BytesField(letter, "payload", {label: "Payload", nullLabel: "tombstone", rows: 9}),
  ];
  const topic = byId("editor-topic");
  topic.value = letter.topic;
  byId("editor-reason").textContent = letter.reason;
  byId("editor-facts").replaceChildren(...factsOf(letter));
  byId("editor-fields").replaceChildren(...fields.map((field) => field.node));
  byId("editor-outcome").textContent = "";
  byId("editor-resend").textContent = "Resend unchanged";
  onSubmit(byId("editor-form"), byId("editor-outcome"), async () => {
    const corrections = Object.assign({}, ...fields.map((field) => field.correction()));
    if (topic.value !== letter.topic) corrections.topic = topic.value;
    if (!(await post("correct", {id, corrections, asked}))) throw new Error("This dead letter has changed meanwhile. Open it again.");
    byId("editor").close();
    onResent();
  });
  byId("editor").showModal();
}

byId("editor-form").oninput = () => (byId("editor-resend").textContent = "Resend as corrected");
byId("editor-close").onclick = () => byId("editor").close();
