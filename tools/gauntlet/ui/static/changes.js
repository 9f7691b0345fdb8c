// The newest changes since the page was opened.

import { byId, h, update } from "./dom.js";
import { onChanges } from "./live.js";
import { throttled } from "./timing.js";
import { changeBadge, empty, keyLink, row, table } from "./widgets.js";

const KEPT = 200;
const filter = byId("filter");
let all = []; // events and gaps, the oldest first
let matching = []; // kept apart, so that busy keys do not push out those that the user asked for
let paused = null; // what is shown meanwhile

const matches = ({ key, gap }) => gap || key.startsWith(filter.value);

function line(event) {
  if (event.gap) return h("tr", h("td.notice.warn", { colspan: 4 }, event.gap));
  const { key, revision, preview } = event;
  return row(
    h("code", revision),
    changeBadge(event),
    keyLink(key, { history: revision }),
    h("code.preview", preview),
  );
}

export function showChanges() {
  if (byId("changes-view").hidden) return;
  const lines = (paused ?? matching).filter(matches).reverse().map(line);
  const nothing = empty("No changes yet", "They appear here as they happen.");
  update(byId("feed"), lines.length ? table(["Revision", "Change", "Key", "Value"], lines) : nothing);
}

const redraw = throttled(showChanges, 250);

onChanges(({ events, gap }) => {
  const fresh = gap ? [{ gap }, ...events] : events;
  all = [...all, ...fresh].slice(-KEPT);
  matching = [...matching, ...fresh.filter(matches)].slice(-KEPT);
  if (!paused) redraw();
});

filter.oninput = () => {
  matching = all.filter(matches);
  showChanges();
};

byId("pause").onclick = () => {
  paused = paused ? null : matching;
  byId("pause").textContent = paused ? "Resume" : "Pause";
  showChanges();
};
