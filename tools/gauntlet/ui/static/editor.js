// Creating, editing and deleting. A change names the revision that the user saw, and fails on any other.

import { call } from "./api.js";
import { differences } from "./diff.js";
import { byId, h, update } from "./dom.js";
import { fromBase64, fromHex, toBase64, toHex, toText, Value } from "./value.js";
import { address, problem } from "./widgets.js";

const dialog = byId("editor");
const form = dialog.querySelector("form");
let base = null; // the key as it was read; null for a new one

const parse = (hex) => (hex ? fromHex(form.value.value) : new TextEncoder().encode(form.value.value));
const writeFailed = (error) =>
  problem(
    error.definite ? "Nothing was changed: " : "The change may or may not have been made: ",
    error.message,
  );

/** Null where a text area would not give the same bytes back: it rewrites carriage returns. */
const editableText = (bytes) => (bytes.includes(13) ? null : toText(bytes));

function report(...content) {
  update(byId("editor-problem"), content);
  if (content.length) form.save.scrollIntoView({ block: "center" });
}

function open(title, key, kv) {
  base = kv;
  const bytes = fromBase64(kv?.value ?? "");
  const text = editableText(bytes);
  byId("editor-title").textContent = title;
  Object.assign(form.key, { value: key, readOnly: Boolean(kv) });
  form.hex.checked = text === null;
  form.value.value = text ?? toHex(bytes);
  report();
  dialog.showModal();
  (kv ? form.value : form.key).focus();
}

export const create = (key) => open("New key", key, null);
export const edit = (kv) => open("Edit key", kv.key, kv);

async function save(key, expected) {
  if (form.save.disabled) return;
  let value;
  try {
    value = toBase64(parse(form.hex.checked));
  } catch (error) {
    return report(problem(error.message));
  }
  form.save.disabled = true;
  try {
    const answer = await call("put", { key, value, revision: expected?.revision ?? "0" });
    if (!answer.succeeded) return await showConflict(key, value);
    dialog.close();
    if (!base) location.hash = address("keys", { key: answer.key });
  } catch (error) {
    report(writeFailed(error));
  } finally {
    form.save.disabled = false;
  }
}

async function showConflict(key, value) {
  const { kv } = await call("get", { key });
  const insist = (text) => h("button.bad", { type: "button", onclick: () => save(key, kv) }, text);
  if (!kv)
    return report(problem("Not saved: the key was deleted after you read it."), insist("Create it again"));
  const reason = base ? "the key was changed after you read it" : "the key exists already";
  report(
    problem(`Not saved: ${reason}. Your value would change it like this:`),
    h("div.card", differences(new Value(kv), new Value({ value }))),
    insist(`Replace revision ${kv.revision}`),
  );
}

form.key.oninput = () => report();
form.onsubmit = (event) => {
  event.preventDefault();
  save(form.key.value, base);
};
form.onkeydown = (event) => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) form.requestSubmit();
};
form.hex.onchange = () => {
  try {
    const text = form.hex.checked ? toHex(parse(false)) : editableText(parse(true));
    if (text === null) throw new Error("Editing these bytes as text would change them.");
    form.value.value = text;
    report();
  } catch (error) {
    form.hex.checked = true;
    report(problem(error.message));
  }
};

export function remove({ key, revision }) {
  const question = byId("deletion");
  const outcome = byId("deletion-problem");
  byId("deletion-key").textContent = key;
  update(outcome);
  question.onsubmit = async (event) => {
    event.preventDefault();
    try {
      if ((await call("delete", { key, revision })).succeeded) question.close();
      else update(outcome, problem("Not deleted: the key was changed after you read it."));
    } catch (error) {
      update(outcome, writeFailed(error));
    }
  };
  question.showModal();
}
