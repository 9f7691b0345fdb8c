// The one watch of the page. It resumes where it was, so no change is lost without a word.
// A hidden tab gives its connection back, since a browser has only six for all tabs.

import { watch } from "./api.js";
import { byId } from "./dom.js";
import { sleep, throttled, whenVisible } from "./timing.js";

const listeners = [];
const seen = Object.create(null); // revisions by range
let failure = null;

/** `listener` gets { events, gap, stale }. Stale means that anything may have changed. */
export const onChanges = (listener) => listeners.push(listener);

const draw = throttled(() => {
  const revision = Object.values(seen).reduce((a, b) => (BigInt(a) > BigInt(b) ? a : b), "0");
  byId("connection").className = `badge ${failure ? "bad" : "good"}`;
  byId("connection").textContent = failure ? "offline" : `live · ${revision}`;
  byId("connection").title = failure ? "" : `Watching at revision ${revision}`;
  byId("offline").hidden = !failure;
  byId("offline").textContent = failure ? `Not up to date: ${failure.message}. Trying again.` : "";
}, 200);

async function watchUntilFailure(stop) {
  const hidden = new AbortController();
  const signal = AbortSignal.any([stop, hidden.signal]);
  document.addEventListener("visibilitychange", () => hidden.abort(), { signal });
  try {
    for await (const { range, revision, events, gap } of watch(seen, signal)) {
      seen[range] = revision;
      failure = null;
      for (const listener of listeners) listener({ events, gap, stale: Boolean(gap) || !events.length });
      draw();
    }
  } catch (error) {
    if (!signal.aborted) failure = error;
    draw();
  } finally {
    hidden.abort();
  }
}

/** Watches until the signal aborts. */
export async function follow(signal) {
  while (!signal.aborted) {
    await watchUntilFailure(signal);
    await sleep(1000);
    await whenVisible();
  }
}
