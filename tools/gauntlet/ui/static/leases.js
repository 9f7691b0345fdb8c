// Leases with their keys. The time left counts down between two readings.

import { call } from "./api.js";
import { byId, h, update } from "./dom.js";
import { poll } from "./timing.js";
import { address, empty, keyLink, leaseLink, meter, plural, problem, row, table } from "./widgets.js";

function duration(seconds) {
  const [minutes, hours, days] = [60, 3600, 86400].map((unit) => Math.floor(seconds / unit));
  const and = (rest, unit) => (rest ? ` ${rest} ${unit}` : "");
  if (days) return `${days} d${and(hours % 24, "h")}`;
  if (hours) return `${hours} h${and(minutes % 60, "min")}`;
  return minutes ? `${minutes} min${and(seconds % 60, "s")}` : `${seconds} s`;
}

function keysOf({ keys, count }) {
  if (!count) return h("span.soft", count === null ? "You may not read its keys" : "No keys");
  const more = count > keys.length && h("span.soft", `and ${plural(count - keys.length, "more key")}`);
  return [keys.map((key) => h("div", keyLink(key))), more];
}

function list(leases, age) {
  const rows = leases.map((lease) => {
    const left = Math.max(0, lease.left - age);
    const granted = h("span.soft", ` of ${duration(lease.granted)}`);
    return row(
      leaseLink(lease.id),
      [h("time", duration(left)), granted, meter(left, lease.granted, "Time left")],
      keysOf(lease),
    );
  });
  return table(["Lease", "Time left", "Keys"], rows);
}

function pager({ count, page, pages }) {
  return [
    h("span.soft", plural(count, "lease"), pages > 1 && `, page ${page + 1} of ${pages}`),
    page > 0 && h("a", { href: address("leases", { page: page - 1 }) }, "Previous"),
    page + 1 < pages && h("a", { href: address("leases", { page: page + 1 }) }, "Next"),
  ];
}

export function showLeases({ id, page }, signal) {
  let answer, failure, readAt;

  function draw() {
    if (signal.aborted) return;
    const age = Math.floor((performance.now() - readAt) / 1000);
    const nothing = id ? empty("This lease has ended", "It expired or was revoked.") : empty("No leases");
    update(
      byId("leases-view"),
      h(
        "div.bar",
        h("h1.grow", "Leases"),
        id ? h("a", { href: "#leases" }, "All leases") : answer && pager(answer),
      ),
      failure && problem(failure.message),
      answer && (answer.leases.length ? list(answer.leases, age) : nothing),
    );
  }

  async function read() {
    try {
      answer = await call("leases", { only: id, page: Number(page) || 0 });
      readAt = performance.now();
      failure = null;
    } catch (error) {
      failure = error;
    }
    draw();
  }

  poll(read, 2000, signal);
  poll(draw, 500, signal);
}
