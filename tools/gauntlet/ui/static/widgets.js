// Small pieces that several sections show.

import { h } from "./dom.js";

export const number = (value) => value.toLocaleString("en");
export const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(bytes || 1) / 10));
  return `${Number((bytes / 1024 ** power).toFixed(1))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export const address = (section, parameters) => `#${section}?${new URLSearchParams(parameters)}`;
export const keyLink = (key, more) => h("a.mono", { href: address("keys", { key, ...more }) }, key);
export const leaseLink = (id) => h("a.mono", { href: address("leases", { id }) }, id);

/** The tone is good, warn, bad, info or plain. */
export const badge = (text, tone = "plain") => h(`span.badge.${tone}`, text);
export const problem = (...text) => h("p.notice.bad", { role: "alert" }, text);
export const empty = (title, ...text) => h("div.empty", h("strong", title), h("p", text));
export const meter = (value, max, label) => h("progress", { value, max, "aria-label": label });

export function changeBadge({ version }) {
  if (version === 0) return badge("deleted", "bad");
  return version === 1 ? badge("created", "good") : badge("changed", "info");
}

/** Values by their labels, laid out as tiles, rows or inline. */
export function facts(layout, values) {
  const known = Object.entries(values).filter(([, value]) => value != null);
  return h(
    `dl.${layout}`,
    known.map(([label, value]) => h("div", h("dt", label), h("dd", value))),
  );
}

export const row = (...cells) =>
  h(
    "tr",
    cells.map((cell) => h("td", cell)),
  );
export const table = (headings, rows) =>
  h(
    "table.card",
    h(
      "thead",
      h(
        "tr",
        headings.map((text) => h("th", text)),
      ),
    ),
    h("tbody", rows),
  );
