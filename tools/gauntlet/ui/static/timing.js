// How often things are read and drawn again. Times are milliseconds.

export const sleep = (time) => new Promise((resolve) => setTimeout(resolve, time));
export const nextEvent = (target, name) =>
  new Promise((resolve) => target.addEventListener(name, resolve, { once: true }));

export async function whenVisible() {
  while (document.hidden) await nextEvent(document, "visibilitychange");
}

/** Slow work rests longer, so that an open page never keeps a large cluster busy. */
async function workAndRest(work, pause) {
  const begun = performance.now();
  await work();
  await sleep(Math.max(pause, Math.min(3 * (performance.now() - begun), 5000)));
}

/** A function that does `work` at once, and once more after a pause if it was called meanwhile. */
export function throttled(work, pause) {
  let wanted = false;
  let running = false;
  return async () => {
    wanted = true;
    if (running) return;
    running = true;
    while (wanted) {
      wanted = false;
      await workAndRest(work, pause).catch(reportError);
    }
    running = false;
  };
}

/** Repeats `work` while the tab is visible, until the signal aborts. */
export async function poll(work, pause, signal) {
  while (!signal.aborted) {
    await workAndRest(work, pause);
    await whenVisible();
  }
}
