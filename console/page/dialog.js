// The dialog that asks before work that cannot be undone, and the loop that applies an action to many rows.
//
// An action has a `verb`, its `past`, a `noun`, a `text`, and `apply(ids, choice)`, which returns how many it has changed. It may also
// have what ask() takes, and `before(choice)` and `after(ids, choice)`. The second returns further sentences for the result.
// With `isOnePart` it gets all ids at once, and with `isLastFirst` from the end of the list.

import {get} from "./api.js";
import {attempt, byId, count, element, number, refresh, show} from "./dom.js";

// A statement has ten seconds, and a subscription's function holds its locks for as long as its request takes.
const REQUEST_MS = 500;
const FIRST_SIZE = 20;
const MAX_SIZE = 5000;
const MAX_ERRORS = 3;
// With any other status, no row is to blame, or it is not known whether the request has taken effect.
const OF_A_ROW = [400, 403, 409, 500, 504];

let asked = null;

const part = (name) => byId(`confirm-${name}`);

function ask(question, onYes) {
  const {heading, text, notes = [], verb, otherVerb, option, needsReason} = (asked = question);
  const texts = {heading, text, "yes": verb, "other": otherVerb, "close": "Cancel", "option-text": option, "outcome": ""};
  for (const [name, content] of Object.entries(texts)) part(name).textContent = content ?? "";
  show(part("notes"), ...notes.filter(Boolean).map((note) => element("p", {class: "problem warning"}, note)));
  Object.assign(part("option"), {checked: false}).parentElement.hidden = !option;
  Object.assign(part("reason"), {value: "", disabled: !needsReason}).parentElement.hidden = !needsReason;
  Object.assign(part("yes"), {disabled: false, className: needsReason ? "danger" : "primary"});
  Object.assign(part("other"), {disabled: false, hidden: !otherVerb});
  part("progress").hidden = true;
  part("form").onsubmit = (event) => {
    event.preventDefault();
    for (const name of ["yes", "other", "reason"]) part(name).disabled = true;
    onYes({reason: part("reason").value, isOther: event.submitter === part("other")});
  };
  byId("confirm").showModal();
  if (needsReason) part("reason").focus();
}

// With `option`, the dialog has a checkbox, and `work` gets whether it was ticked.
export function confirm(question, work) {
  ask(question, () => {
    byId("confirm").close();
    work(part("option").checked);
  });
}

// Errors that differ only in numbers and ids are counted together.
function noteError(errors, {message}) {
  const kind = message.split("\n")[0].slice(0, 200).replace(/[\da-f-]*\d[\da-f-]*/g, "");
  errors.set(kind, {text: message.slice(0, 600), rows: (errors.get(kind)?.rows ?? 0) + 1});
}

function resultOf({past, noun, unchanged = "had changed meanwhile"}, {tried, changed, errors, unknown}) {
  const kinds = [...errors.values()].sort((a, b) => b.rows - a.rows);
  const failed = kinds.reduce((sum, {rows}) => sum + rows, 0);
  return [
    (tried || !unknown) && `${past} ${count(changed, noun)}.${failed ? ` It failed for ${number(failed)}:` : ""}`,
    ...kinds.slice(0, MAX_ERRORS).map(({text, rows}) => (rows > 1 ? `${number(rows)} errors such as: ${text}` : text)),
    kinds.length > MAX_ERRORS && "There were other errors too.",
    tried > changed + failed && `${number(tried - changed - failed)} ${unchanged}.`,
    unknown && `The result is not known for ${count(unknown, noun)}.`,
  ].filter(Boolean);
}

// Each request is a transaction. One that fails is halved until the row to blame is alone, so that row stops no others.
async function applyInParts(action, ids, choice, done) {
  let suspects = 0;
  for (let size = action.isOnePart ? ids.length : FIRST_SIZE; done.tried < ids.length && choice.goesOn(); ) {
    choice.report(resultOf(action, done).join("\n"), done.tried);
    const some = ids.slice(done.tried, done.tried + (Math.ceil(suspects / 2) || size));
    const began = performance.now();
    try {
      done.changed += await action.apply(some, choice);
      const took = performance.now() - began;
      // A request may be slow whatever its size, so only a very slow one makes the next one smaller.
      if (suspects) suspects -= some.length;
      else if (took < REQUEST_MS) size = Math.min(2 * size, MAX_SIZE);
      else if (took > 6 * REQUEST_MS) size = Math.ceil(size / 2);
    } catch (error) {
      if (error.isUnknown) done.unknown = some.length;
      if (action.failsAsAWhole || !OF_A_ROW.includes(error.status)) throw error;
      suspects = some.length > 1 ? some.length : 0;
      size = suspects ? size : Math.ceil(size / 2);
      if (suspects) continue;
      noteError(done.errors, error);
    }
    done.tried += some.length;
  }
}

// Returns the result in words, or throws it. `choice` has `goesOn()` and `report(text, tried)`, and what the action needs.
export async function carryOut(action, listed, choice) {
  const ids = action.isLastFirst ? [...listed].reverse() : listed;
  const done = {tried: 0, changed: 0, unknown: 0, errors: new Map()};
  let more;
  let hasFailed = false;
  try {
    choice.began = (await get("setup")).time;
    choice.asked = (await choice.setupAtQuestion)?.time;
    await action.before?.(choice);
    await applyInParts(action, ids, choice, done);
    more = (await action.after?.(ids.slice(0, done.tried), choice)) ?? [];
  } catch (error) {
    [more, hasFailed] = [[done.unknown ? error.cause : error.message], true];
  }
  refresh();
  const left = ids.length - done.tried - done.unknown;
  const result = [...resultOf(action, done), left && `Stopped with ${number(left)} left.`, ...more].filter(Boolean).join("\n");
  if (hasFailed || done.errors.size) throw new Error(result);
  return result;
}

// Asks, and applies the action to just these ids. Closing the dialog stops it. `scope` says in words which rows they are.
// `subject` names their topic or subscription for the log, which cuts a long list of ids.
export function act(action, ids, scope, subject) {
  const question = {...action, heading: `${action.verb} ${count(ids.length, action.noun)}?`, verb: action.yes ?? action.verb,
    text: [scope, action.text].filter(Boolean).join("\n")};
  const setupAtQuestion = get("setup");
  setupAtQuestion.catch(() => {}); // carryOut() reports it.
  const goesOn = () => asked === question && byId("confirm").open;
  function report(text, tried) {
    if (!goesOn()) return;
    part("outcome").textContent = text;
    if (tried != null) Object.assign(part("progress"), {hidden: false, max: ids.length, value: tried});
  }
  function close() {
    if (goesOn()) byId("confirm").close();
    // The button that had the focus may go away with its row.
    byId("heading").focus({preventScroll: true});
  }
  ask(question, (choice) => {
    part("close").textContent = "Stop";
    attempt(byId("outcome"), () => carryOut(action, ids, {...choice, subject, setupAtQuestion, goesOn, report}).finally(close));
  });
}

part("close").onclick = () => byId("confirm").close();
