// One key: its value now or at a revision, or its history. It follows changes.

import { call } from "./api.js";
import { byId, h, update } from "./dom.js";
import { create, edit, remove } from "./editor.js";
import { History } from "./history.js";
import { onChanges } from "./live.js";
import { throttled } from "./timing.js";
import { highlight, Value } from "./value.js";
import { address, empty, facts, leaseLink, number, plural, problem, size } from "./widgets.js";

const LINES = 2000; // shown at a time
let shown = null;

class Detail {
  kv = undefined; // null when the key does not exist
  value = null;
  error = null;
  format = null;
  lineLimit = LINES;
  refresh = throttled(() => this.load(), 300);

  constructor({ key, revision, history }) {
    this.key = key;
    this.revision = revision;
    this.history = history === undefined ? null : new History(key, history, () => this.draw());
  }

  async load() {
    try {
      const { kv } = await call("get", { key: this.key, revision: this.revision });
      await this.history?.loadNewest();
      this.set({ kv, key: kv?.key ?? this.key, value: kv && new Value(kv), error: null });
    } catch (error) {
      this.set({ error });
    }
  }

  set(changes) {
    Object.assign(this, changes);
    this.draw();
  }

  draw() {
    if (this !== shown) return;
    const { key, kv, revision, history, error } = this;
    const nameFrom = key.lastIndexOf("/", key.length - 2) + 1;
    const tab = (text, shortcut, current, more) =>
      h(
        "a",
        { href: address("keys", { key, ...more }), "data-shortcut": shortcut, "aria-current": current },
        text,
      );
    const numbers = kv && {
      Revision: kv.revision,
      "Created at": kv.created,
      Version: number(kv.version),
      Size: size(kv.size),
      Lease: kv.lease && leaseLink(kv.lease),
    };
    update(
      byId("detail"),
      h("a.narrow", { href: "#keys" }, "‹ All keys"),
      h(
        "div.bar",
        h("h1.grow.mono", h("span.soft", key.slice(0, nameFrom)), key.slice(nameFrom)),
        this.actions(),
      ),
      facts("inline", numbers ?? {}),
      h(
        "div.tabs",
        tab("Value", "v", !history),
        tab("History", "h", Boolean(history), { history: revision ?? "" }),
      ),
      revision &&
        h(
          "p.notice.warn",
          `As of revision ${revision}. `,
          h("a", { href: address("keys", { key }) }, "Show the newest"),
        ),
      error && problem(error.message),
      kv !== undefined && (history ? history.render() : this.renderValue()),
    );
  }

  actions() {
    if (this.revision || this.kv === undefined) return null;
    if (!this.kv) return h("button.writes", { onclick: () => create(this.key) }, "Create");
    return [
      h("button.writes", { onclick: () => edit(this.kv), "data-shortcut": "e" }, "Edit"),
      h("button.writes.bad", { onclick: () => remove(this.kv), "data-shortcut": "d" }, "Delete"),
    ];
  }

  renderValue() {
    const { value, lineLimit } = this;
    if (!value)
      return empty("This key does not exist", "If it was deleted, its history may still have its values.");
    if (!value.bytes.length) return empty("The value is empty");
    const format = value.formats.includes(this.format) ? this.format : value.formats[0];
    const lines = value.lines(format);
    const choices = value.formats.map((each) =>
      h(
        "button.quiet",
        { "aria-pressed": String(each === format), onclick: () => this.set({ format: each }) },
        each,
      ),
    );
    const code = lines.slice(0, lineLimit).map((line) => h("div", highlight(line, format)));
    const showMore = () => this.set({ lineLimit: lineLimit + LINES });
    return [
      value.encrypted && h("p.notice", "Kubernetes has encrypted this value, so it cannot be decoded here."),
      h(
        "div.card",
        h(
          "div.bar",
          h("div.grow", choices),
          h("button.quiet", { onclick: () => this.download() }, "Download"),
        ),
        h("div.code", { "data-format": format }, code),
      ),
      lines.length > lineLimit &&
        h("button", { onclick: showMore }, plural(lines.length - lineLimit, "more line")),
    ];
  }

  download() {
    const href = URL.createObjectURL(new Blob([this.value.bytes], { type: "application/octet-stream" }));
    h("a", { href, download: this.key.split("/").at(-1) || "value" }).click();
    URL.revokeObjectURL(href);
  }
}

onChanges(({ events, stale }) => {
  if (shown && (stale || events.some(({ key }) => key === shown.key))) shown.refresh();
});

export function showKey(parameters, signal) {
  byId("keys-view").classList.toggle("has-key", Boolean(parameters.key));
  if (!parameters.key) {
    const hint = ["Press ", h("kbd", "/"), " to search, or ", h("kbd", "?"), " for all shortcuts."];
    return update(byId("detail"), empty("Choose a key", hint));
  }
  shown = new Detail(parameters);
  signal.addEventListener("abort", () => (shown = null));
  shown.draw();
  shown.refresh();
}
