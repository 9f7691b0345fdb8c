// A run of the harness: progress, operations, leaders and faults over time, and the verdict.

import { call } from "./api.js";
import { byId, h, update } from "./dom.js";
import { follow } from "./live.js";
import { poll } from "./timing.js";
import { badge, facts, meter, number, problem, row, table } from "./widgets.js";

const OUTCOMES = { ok: "info", failed: "plain", unknown: "warn" };
const VERDICTS = { valid: "good", invalid: "bad", unknown: "warn" };
const COLUMNS = 80;
const samples = [];

/** For each name that `namesOf` finds in samples, the spans { from, to } of seconds in which it does. */
function spans(namesOf) {
  const found = new Map();
  samples.forEach((sample, index) => {
    const to = (samples[index + 1] ?? sample).at;
    for (const name of new Set(namesOf(sample))) {
      if (!found.has(name)) found.set(name, []);
      const last = found.get(name).at(-1);
      if (last?.to === sample.at) last.to = to;
      else found.get(name).push({ from: sample.at, to });
    }
  });
  return [...found];
}

/** Operations per second by outcome, in spans of at least `width` seconds. */
function rates(width) {
  const found = [];
  let [first] = samples;
  for (const sample of samples) {
    const seconds = sample.at - first.at;
    if (seconds < width) continue;
    const parts = Object.entries(OUTCOMES).map(([name, tone]) => ({
      tone,
      rate: (sample[name] - first[name]) / seconds,
    }));
    found.push({
      from: first.at,
      to: sample.at,
      parts,
      total: parts.reduce((sum, { rate }) => sum + rate, 0),
    });
    first = sample;
  }
  return found;
}

function timeline(duration) {
  const end = Math.max(duration, samples.at(-1).at);
  const place = ({ from, to }) => ({
    style: `left: ${(100 * from) / end}%; width: ${(100 * (to - from)) / end}%`,
    title: `${from.toFixed(1)} s to ${to.toFixed(1)} s`,
  });
  const lanes = (tone, namesOf) =>
    spans(namesOf).map(([name, list]) => [
      h("span", name),
      h(
        `div.lane.${tone}`,
        list.map((span) => h("i", place(span))),
      ),
    ]);
  const columns = rates(Math.max(0.15, end / COLUMNS));
  const peak = Math.max(1, ...columns.map(({ total }) => total));
  const bar = ({ tone, rate }) => h(`i.${tone}`, { style: `height: ${(100 * rate) / peak}%` });
  const legend = Object.entries(OUTCOMES).map(([name, tone]) => [badge(name, tone), " "]);
  return h(
    "div.card.timeline",
    h("div", h("h2", "Operations"), h("p.soft", `up to ${number(Math.round(peak))} per second`), legend),
    h(
      "div.columns",
      columns.map((column) => h("div", place(column), column.parts.map(bar))),
    ),
    lanes("good", ({ leader }) => (leader ? [`${leader} leads`] : [])),
    lanes("bad", ({ faults }) => faults),
    h("span"),
    h(
      "div.axis.soft",
      [0, 1, 2, 3, 4].map((quarter) => h("span", `${Number(((end * quarter) / 4).toFixed(1))} s`)),
    ),
  );
}

function verdict({ verdict, headline, command }) {
  const report = h("a", { href: "report" }, "Open the report");
  return h(
    `div.notice.verdict.${VERDICTS[verdict]}`,
    h("div.bar", h("h2.grow", headline), report),
    h("code", command),
  );
}

function check({ name, verdict, exercised, summary }) {
  return row(name, exercised ? badge(verdict, VERDICTS[verdict]) : badge("not exercised"), summary);
}

function render({ title, phase, loading, duration, counts, result }) {
  const { at = 0, leader, faults = [] } = samples.at(-1) ?? {};
  const left = loading && `, ${Math.ceil(Math.max(0, duration - at))} s left`;
  return [
    h("div", h("h1", "Run"), h("p.soft", title)),
    result ? verdict(result) : h("div", h("h2.phase", phase, left), meter(at, duration, "Load")),
    facts("tiles", {
      Succeeded: number(counts.ok),
      Failed: number(counts.failed),
      "Outcome unknown": number(counts.unknown),
      Leader: loading ? (leader ?? "none") : null,
      "Faults now": loading ? h("small", faults.join(", ") || "none") : null,
    }),
    samples.length > 0 && timeline(duration),
    result && table(["Check", "Verdict", "Summary"], result.checks.map(check)),
  ];
}

/** Follows the run until its verdict, and its cluster while there is one. */
export function followRun() {
  const judged = new AbortController();
  let watching = null;
  let run = null;

  async function read() {
    try {
      run = await call("run", { since: samples.length });
    } catch (error) {
      return update(
        byId("run-view"),
        problem(`${error.message}. See the terminal of the run.`),
        run && render(run),
      );
    }
    samples.push(...run.samples);
    update(byId("run-view"), render(run));
    document.body.classList.toggle("no-cluster", !run.hasCluster);
    if (!run.hasCluster) {
      watching?.abort();
      location.replace("#run");
    } else if (!watching) {
      watching = new AbortController();
      follow(watching.signal);
    }
    if (run.result) judged.abort();
  }

  poll(read, 400, judged.signal);
}
