// The versions of a key, and what each one changed.

import { call } from "./api.js";
import { differences } from "./diff.js";
import { h } from "./dom.js";
import { Value } from "./value.js";
import { address, changeBadge, problem, size } from "./widgets.js";

export class History {
  versions = []; // the newest first
  end = null; // see kv.py; also "loading"
  change = null; // of the chosen revision: { before, after, compacted } or { error }

  /** Without a `chosen` revision it shows the newest. `redraw` is called when there is more to show. */
  constructor(key, chosen, redraw) {
    Object.assign(this, { key, chosen, redraw });
  }

  async loadNewest() {
    const { versions, end } = await call("history", { key: this.key });
    const overlap = this.versions.findIndex(({ revision }) => revision === versions.at(-1)?.revision);
    if (overlap < 0) Object.assign(this, { versions, end });
    else this.versions = [...versions, ...this.versions.slice(overlap + 1)];
    if (!this.change) await this.choose(this.chosen || versions[0]?.revision);
  }

  async loadOlder() {
    const { key, end } = this;
    const oldest = () => this.versions.at(-1)?.revision;
    const before = oldest();
    this.end = "loading";
    this.redraw();
    try {
      const older = await call("history", { key, before, past_deletion: end === "absent" });
      if (before !== oldest()) return;
      this.versions.push(...older.versions);
      this.end = older.end;
      if (!this.change) await this.choose(this.versions[0]?.revision);
    } catch (error) {
      Object.assign(this, { end, change: { error } });
    }
    this.redraw();
  }

  async choose(revision) {
    if (!revision) return;
    this.chosen = revision;
    const change = await this.readChange(revision).catch((error) => ({ error }));
    if (this.chosen !== revision) return;
    this.change = change;
    this.redraw();
  }

  async readChange(revision) {
    const read = async (at) => (await call("get", { key: this.key, revision: String(at) })).kv;
    // The oldest version outlives the compaction of its revision, but can only be read at a later one.
    const index = this.versions.findIndex((each) => each.revision === revision);
    const lastValid = index > 0 ? BigInt(this.versions[index - 1].revision) - 1n : 0;
    let at = revision;
    const after = await read(at).catch(async (error) => {
      const kv = await read((at = lastValid));
      if (kv?.revision !== revision) throw error;
      return kv;
    });
    const change = { at, after: after && new Value(after), before: null };
    try {
      const before = after?.version === 1 ? null : await read(BigInt(revision) - 1n);
      return { ...change, before: before && new Value(before) };
    } catch (error) {
      if (!error.message.includes("compacted")) throw error;
      return { ...change, compacted: true };
    }
  }

  render() {
    const older = (text) => h("button", { onclick: () => this.loadOlder() }, text);
    const end = {
      more: older("Older versions"),
      absent: older("Look for deleted versions"),
      loading: h("p.soft", "Looking…"),
      compacted: h("p.soft", "Anything older has been compacted."),
      none: h("p.soft", "Nothing older was found."),
    }[this.end];
    const versions = this.versions.map((each) =>
      h(
        "button.quiet.version",
        { "aria-pressed": String(each.revision === this.chosen), onclick: () => this.choose(each.revision) },
        h("span.grow.mono", each.revision),
        each.version > 0 && h("small.soft", size(each.size)),
        changeBadge(each),
      ),
    );
    return h("div.history", h("div.versions", versions, end), this.change && this.renderChange());
  }

  renderChange() {
    const { at, before, after, compacted, error } = this.change;
    if (error) return problem(error.message);
    const href = address("keys", at ? { key: this.key, revision: at } : { key: this.key });
    return h(
      "div.card",
      h("div.bar.title", h("h2.grow", `Revision ${this.chosen}`), after && h("a", { href }, "Whole value")),
      compacted &&
        h("p.notice", "The version before has been compacted, so there is nothing to compare with."),
      (before || after) && differences(before, after),
    );
  }
}
