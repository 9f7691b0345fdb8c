// The tree of keys. An open folder holds one page of entries, so the tree does not grow with the store.
// The keyboard works as in the WAI-ARIA tree pattern.

import { children, readable } from "./api.js";
import { byId, h, update } from "./dom.js";
import { create } from "./editor.js";
import { onChanges } from "./live.js";
import { throttled } from "./timing.js";
import { address, empty, number, plural, problem } from "./widgets.js";

const tree = byId("tree");
const search = byId("search");

class Folder {
  starts = [""]; // of the pages that led here; the last is the one shown
  page = null;
  error = null;
  stale = true;
  open = new Map(); // folders by prefix
  #loading = null;

  constructor(prefix) {
    this.prefix = prefix;
  }

  /** Returns when the newest request has been answered; answers to earlier ones are dropped. */
  load() {
    this.stale = false;
    const finish = (result) => {
      if (this.#loading !== loading) return this.#loading;
      Object.assign(this, result);
      draw();
    };
    const loading = children({ prefix: this.prefix, start: this.starts.at(-1) }).then(
      (page) => finish({ page, error: null }),
      (error) => finish({ error, stale: true }),
    );
    return (this.#loading = loading);
  }

  async expand(prefix) {
    const child = this.open.get(prefix) ?? new Folder(prefix);
    this.open.set(prefix, child);
    draw();
    if (!child.page) await child.load();
    return child;
  }

  /** Opens folders for as long as there is no choice. */
  async expandOnlyChild() {
    const entries = this.page?.entries;
    if (entries?.length === 1 && entries[0].count)
      await (await this.expand(entries[0].key)).expandOnlyChild();
  }

  /** Opens the folders and turns to the pages that lead to a key. */
  async reveal(key) {
    const slash = key.indexOf("/", this.prefix.length);
    const entry = slash < 0 ? key : key.slice(0, slash + 1);
    const listed = () => this.page?.entries.some((each) => each.key === entry);
    if (!listed()) await this.load();
    if (!listed() && (this.page?.next || this.starts.length > 1)) {
      this.starts = ["", entry];
      await this.load();
    }
    if (listed() && slash >= 0) await (await this.expand(entry)).reveal(key);
  }

  *withDescendants() {
    yield this;
    for (const child of this.open.values()) yield* child.withDescendants();
  }

  /** What is visible of it. The kind of a row is folder, key, page or note. */
  *rows(level = 1) {
    const row = (kind, key, label, more) => ({
      id: `${kind} ${key}`,
      kind,
      key,
      label,
      level,
      parent: this,
      ...more,
    });
    if (!this.page) {
      if (level > 1) yield row("note", this.prefix, this.error?.message ?? "Loading…");
      return;
    }
    const { entries, next, count } = this.page;
    const nameFrom = level === 1 ? 0 : this.prefix.length;
    if (this.starts.length > 1) {
      yield row("page", `before ${this.prefix}`, "Earlier keys", { starts: this.starts.slice(0, -1) });
    }
    let later = count;
    for (const { key, count } of entries) {
      later -= count ?? 1;
      const child = count && this.open.get(key);
      yield row(count ? "folder" : "key", key, key.slice(nameFrom) || key, {
        count,
        expanded: Boolean(child),
      });
      if (child) yield* child.rows(level + 1);
    }
    if (next)
      yield row("page", `after ${this.prefix}`, "Later keys", {
        count: later,
        starts: [...this.starts, next],
      });
  }
}

let root = new Folder("");
let rows = [];
let cursor = null; // the id of the row that the keyboard is on
let selected = null; // the key that is shown
let restricted = false;

const cursorIndex = () =>
  Math.max(
    0,
    rows.findIndex((row) => row.id === cursor),
  );

function draw() {
  rows = [...root.rows()];
  const at = cursorIndex();
  const items = rows.map((row, index) => {
    const attributes = {
      id: `row-${index}`,
      role: "treeitem",
      title: row.label,
      "aria-level": row.level,
      "aria-expanded": row.kind === "folder" && String(row.expanded),
      "aria-selected": String(row.id === `key ${selected}`),
      "data-cursor": index === at,
      style: `--level: ${row.level}`,
      onclick: () => activate(row),
    };
    return h(`div.${row.kind}`, attributes, h("span", row.label), row.count && h("small", number(row.count)));
  });
  const nothing = empty("No keys", root.prefix && "No key starts with this prefix.");
  update(tree, items, root.page && !rows.length && nothing);
  tree.setAttribute("aria-activedescendant", rows.length ? `row-${at}` : "");
  const count = root.page
    ? [
        plural(root.page.count, "key"),
        restricted && " that you may read",
        root.starts.length > 1 && " from here on",
      ]
    : "Loading…";
  update(byId("key-count"), root.error ? problem(root.error.message) : count);
}

function moveTo(row) {
  if (!row) return;
  cursor = row.id;
  draw();
  byId(`row-${cursorIndex()}`)?.scrollIntoView({ block: "nearest" });
}

async function activate(row) {
  moveTo(row);
  if (row.kind === "key") {
    location.hash = address("keys", { key: row.key });
  } else if (row.kind === "page") {
    row.parent.starts = row.starts;
    row.parent.open.clear();
    await row.parent.load();
    moveTo(rows.find((each) => each.parent === row.parent));
  } else if (row.expanded) {
    row.parent.open.delete(row.key);
    draw();
  } else if (row.kind === "folder") {
    await (await row.parent.expand(row.key)).expandOnlyChild();
  }
}

tree.onkeydown = (event) => {
  const at = cursorIndex();
  const row = rows[at];
  const action = {
    ArrowDown: () => moveTo(rows[at + 1]),
    ArrowUp: () => (at ? moveTo(rows[at - 1]) : search.focus()),
    Home: () => moveTo(rows[0]),
    End: () => moveTo(rows.at(-1)),
    ArrowRight: () => (row.expanded ? moveTo(rows[at + 1]) : activate(row)),
    ArrowLeft: () =>
      row.expanded ? activate(row) : moveTo(rows.find(({ id }) => id === `folder ${row.parent.prefix}`)),
    Enter: () => activate(row),
  }[event.key];
  if (!row || !action || event.altKey || event.metaKey) return;
  event.preventDefault();
  action();
};

async function loadRoot() {
  root = new Folder(search.value);
  cursor = null;
  await root.load();
  await root.expandOnlyChild();
}

search.oninput = throttled(loadRoot, 150);
search.onkeydown = (event) => {
  if (event.key !== "ArrowDown" && event.key !== "Enter") return;
  event.preventDefault();
  tree.focus();
};

byId("new").onclick = () => {
  const row = rows.find(({ id }) => id === cursor);
  create(row?.kind === "folder" ? row.key : (row?.parent ?? root).prefix);
};

const refresh = throttled(async () => {
  if (byId("keys-view").hidden) return;
  restricted = Boolean(await readable().catch(() => null));
  const wasEmpty = !root.page?.count;
  for (const folder of root.withDescendants()) if (folder.stale) await folder.load();
  if (wasEmpty) await root.expandOnlyChild();
}, 400);

onChanges(({ events, stale }) => {
  const createdOrDeleted = events.filter(({ version }) => version <= 1);
  for (const folder of root.withDescendants()) {
    folder.stale ||= stale || createdOrDeleted.some(({ key }) => key.startsWith(folder.prefix));
  }
  refresh();
});

export async function showTree({ key }, signal) {
  selected = key;
  draw();
  const findRow = () => rows.find(({ id }) => id === `key ${key}`);
  if (key && !findRow() && !key.startsWith(search.value)) search.value = "";
  if (!root.page || root.prefix !== search.value) await loadRoot();
  if (key && !findRow()) await root.reveal(key);
  if (key && !signal.aborted) moveTo(findRow());
  refresh();
}
