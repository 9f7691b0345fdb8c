"use strict";
// The charts of one run. Everything is drawn on canvas from the JSON above; times are microseconds since the run began.
const data = JSON.parse(document.getElementById("data").textContent);
const OUTCOMES = ["ok", "failed", "unknown"];
const LEFT = 66, RIGHT = 12, FONT = "12px system-ui, sans-serif";
const tip = document.getElementById("tip");
const root = document.documentElement;

// ---- colours and theme -------------------------------------------------------------------------------------------
let css = {};
function readColours() {
  const style = getComputedStyle(root), known = {};
  css = new Proxy({}, { get: (_, name) => known[name] ??= style.getPropertyValue("--" + name).trim() });
}
addEventListener("themechange", () => drawAll());

// ---- words -------------------------------------------------------------------------------------------------------
const counted = us => Math.round(us / 1000);  // lines or events, of a history without clock times
const seconds = us => data.unit ? `${data.unit} ${counted(us)}` : (us / 1e6).toFixed(us < 1e7 ? 4 : 3) + " s";
function duration(us) {
  if (data.unit) return `${counted(us)} ${data.unit}${counted(us) === 1 ? "" : "s"}`;
  if (us < 1000) return Math.round(us) + " \u00b5s";
  if (us < 1e6) return (us / 1000).toFixed(us < 1e4 ? 2 : 1) + " ms";
  return (us / 1e6).toFixed(2) + " s";
}
const faultKind = fault => ["network", "client", "process", "machine"].includes(fault.kind) ? fault.kind : "other";
const faultsAt = (from, to) => data.faults.filter(f => !f.refused && f.from <= to && f.to >= from);
function activeWords(from, to) {
  const active = faultsAt(from, to);
  return active.length ? "\nFaults: " + active.map(f => f.words).join(", ") : "";
}

// ---- points ------------------------------------------------------------------------------------------------------
function unpack({ columns, names }) {
  const points = [];
  let time = 0, id = 0;
  for (let i = 0; i < columns.t.length; i++) {
    time += columns.t[i];
    id += columns.id[i];
    points.push({ from: time, took: columns.d[i], outcome: columns.o[i], op: names.ops[columns.p[i]],
      member: names.members[columns.m[i]], client: names.clients[columns.c[i]], key: names.keys[columns.k[i]],
      error: names.errors[columns.e[i]], id, marked: data.marked.includes(id), own: data.own.includes(id) });
  }
  return points;
}
const points = unpack(data.points);
const view = { from: data.begin, to: data.end };

// ---- canvas ------------------------------------------------------------------------------------------------------
const charts = [];
// height: pixels, or a function of (context, width).
function chart(parent, name, height, draw, hit, about) {
  const box = document.createElement("div");
  box.className = "chart";
  if (name) {
    const title = document.createElement("p");
    title.className = "name";
    title.textContent = name;
    box.append(title);
  }
  const canvas = document.createElement("canvas");
  canvas.setAttribute("role", "img");
  canvas.setAttribute("aria-label", `${name || "Timeline"}: ${about}`);
  box.append(canvas);
  parent.append(box);
  const self = { canvas, height: 0, draw, hit, width: 0 };
  self.paint = () => {
    const ratio = window.devicePixelRatio || 1, c = canvas.getContext("2d");
    self.width = canvas.clientWidth || parent.clientWidth;
    c.font = FONT;
    self.height = typeof height === "function" ? height(c, self.width) : height;
    canvas.style.height = self.height + "px";
    canvas.width = Math.round(self.width * ratio);
    canvas.height = Math.round(self.height * ratio);
    c.setTransform(ratio, 0, 0, ratio, 0, 0);
    c.clearRect(0, 0, self.width, self.height);
    c.font = FONT;
    c.textBaseline = "middle";
    self.draw(c, self.width, self.height);
  };
  canvas.addEventListener("pointermove", event => {
    const text = self.hit(event.offsetX, event.offsetY);
    if (!text) { tip.style.display = "none"; return; }
    tip.textContent = text;
    tip.style.display = "block";
    const right = event.clientX + 16 + tip.offsetWidth > innerWidth;
    tip.style.left = Math.max(4, right ? event.clientX - 14 - tip.offsetWidth : event.clientX + 16) + "px";
    tip.style.top = Math.max(4, Math.min(event.clientY + 14, innerHeight - tip.offsetHeight - 6)) + "px";
  });
  canvas.addEventListener("pointerleave", () => { tip.style.display = "none"; });
  charts.push(self);
  return self;
}
// Arrows move the window v within `all`, + and - change its size, Escape shows all of it.
function steer(one, v, all, redraw) {
  one.canvas.tabIndex = 0;
  one.canvas.addEventListener("keydown", event => {
    const size = v.to - v.from, centre = (v.from + v.to) / 2;
    const move = { ArrowLeft: -.2, ArrowRight: .2 }[event.key], zoom = { "+": .5, "=": .5, "-": 2 }[event.key];
    if (move) { v.from += move * size; v.to += move * size; }
    else if (zoom) { v.from = centre - size * zoom / 2; v.to = centre + size * zoom / 2; }
    else if (event.key === "Escape") Object.assign(v, all);
    else return;
    event.preventDefault();
    keepWithin(v, all);
    redraw();
  });
}
function keepWithin(v, all) {
  const size = Math.min(v.to - v.from, all.to - all.from);
  v.from = Math.max(all.from, Math.min(v.from, all.to - size));
  v.to = v.from + size;
}
function drawAll() { readColours(); for (const one of charts) one.paint(); }

const xOf = (us, width, v = view) => LEFT + (us - v.from) / (v.to - v.from) * (width - LEFT - RIGHT);
const timeAt = (x, width, v = view) => v.from + (x - LEFT) / (width - LEFT - RIGHT) * (v.to - v.from);
function ticks(from, to, wanted) {
  const raw = (to - from) / wanted, power = 10 ** Math.floor(Math.log10(raw));
  const step = [1, 2, 5, 10].map(m => m * power).find(s => s >= raw);
  const found = [];
  for (let at = Math.ceil(from / step) * step; at <= to; at += step) found.push(at);
  return { found, step };
}
function timeAxis(c, width, bottom, top, v = view) {
  const { found, step } = ticks(v.from, v.to, Math.max(3, width / 120));
  const digits = Math.max(0, Math.ceil(-Math.log10(step / 1e6) - 1e-9));
  c.textAlign = "center";
  for (const at of found) {
    const x = xOf(at, width, v);
    c.strokeStyle = css.line;
    c.lineWidth = 1;
    c.beginPath(); c.moveTo(x, top); c.lineTo(x, bottom); c.stroke();
    c.fillStyle = css.soft;
    const label = data.unit ? (at % 1000 ? "" : seconds(at)) : (at / 1e6).toFixed(digits) + " s";
    c.fillText(label, Math.min(x, width - c.measureText(label).width / 2), bottom + 10);
  }
}
function bands(c, width, top, bottom, v = view) {
  for (const fault of data.faults) {
    if (fault.refused) continue;
    const a = Math.max(LEFT, xOf(fault.from, width, v)), b = Math.min(width - RIGHT, xOf(fault.to, width, v));
    if (b <= a) continue;
    c.globalAlpha = .1;
    c.fillStyle = css[faultKind(fault)];
    c.fillRect(a, top, Math.max(1.5, b - a), bottom - top);
    c.globalAlpha = 1;
  }
}
function clip(c, width, top, bottom, paint) {
  c.save();
  c.beginPath(); c.rect(LEFT, top, width - LEFT - RIGHT, bottom - top); c.clip();
  paint();
  c.restore();
}

// ---- latency -----------------------------------------------------------------------------------------------------
const TOP = 8, BOTTOM = 22;
let low = 2, high = 6;
if (points.length) {
  const took = points.map(p => p.took).sort((a, b) => a - b);
  low = Math.floor(Math.log10(took[Math.floor(took.length / 100)]));  // a few answers come at once
  high = Math.max(low + 1, Math.ceil(Math.log10(took[took.length - 1] + 1)));
}
const { cells } = data.points;
if (cells) {
  low = Math.floor(Math.min(...cells.cells.map(cell => cell[1])) / cells.per_decade);
  high = Math.max(high, Math.ceil((Math.max(...cells.cells.map(cell => cell[1])) + 1) / cells.per_decade));
}
const mostInCell = cells ? Math.max(...cells.cells.map(cell => cell[2])) : 1;
function drawCells(c, width, height) {
  c.fillStyle = css.ok;
  for (const [column, row, count] of cells.cells) {
    const a = xOf(column * cells.width_us, width), b = xOf((column + 1) * cells.width_us, width);
    if (b < LEFT || a > width) continue;
    const y = yOf(10 ** ((row + 1) / cells.per_decade), height), under = yOf(10 ** (row / cells.per_decade), height);
    c.globalAlpha = .16 + .74 * Math.log(count + 1) / Math.log(mostInCell + 1);
    c.fillRect(a, y, Math.max(1, b - a), under - y);
  }
  c.globalAlpha = 1;
}
const yOf = (took, height) => height - BOTTOM - (Math.max(low, Math.log10(took)) - low) / (high - low) * (height - TOP - BOTTOM);
function drawLatency(c, width, height) {
  bands(c, width, TOP, height - BOTTOM);
  timeAxis(c, width, height - BOTTOM, TOP);
  c.textAlign = "right";
  for (let power = low; power <= high; power++) {
    const y = yOf(10 ** power, height);
    c.strokeStyle = css.line;
    c.beginPath(); c.moveTo(LEFT, y); c.lineTo(width - RIGHT, y); c.stroke();
    c.fillStyle = css.soft;
    c.fillText(data.unit ? (power < 3 ? "" : String(10 ** (power - 3))) : ["1 \u00b5s", "10 \u00b5s", "100 \u00b5s", "1 ms", "10 ms", "100 ms", "1 s", "10 s", "100 s"][power] || "", LEFT - 7, y);
  }
  clip(c, width, 0, height - BOTTOM + 4, () => {
    if (cells) drawCells(c, width, height);
    const dense = points.length > 4000, small = dense ? .7 : 1;
    for (const outcome of [0, 1, 2]) {
      c.fillStyle = c.strokeStyle = css[OUTCOMES[outcome]];
      c.globalAlpha = outcome === 0 ? (dense ? .45 : .65) : (dense ? .5 : .9);
      c.lineWidth = 1.4;
      for (const p of points) {
        if (p.outcome !== outcome || p.marked || p.from < view.from || p.from > view.to) continue;
        const x = xOf(p.from, width), y = yOf(p.took, height), r = dense ? 1.3 : 1.9;
        c.beginPath();
        if (outcome === 0) { c.arc(x, y, r, 0, 7); c.fill(); }
        else if (outcome === 1) { const d = 2.6 * small; c.moveTo(x - d, y - d); c.lineTo(x + d, y + d); c.moveTo(x + d, y - d); c.lineTo(x - d, y + d); c.stroke(); }
        else { const d = 3.8 * small; c.moveTo(x, y - d); c.lineTo(x + d, y); c.lineTo(x, y + d); c.lineTo(x - d, y); c.closePath(); c.fill(); }
      }
    }
    c.globalAlpha = 1;
    c.strokeStyle = css.text; c.lineWidth = 1.5;
    for (const p of points) if (p.own && !p.marked) {
      c.beginPath(); c.arc(xOf(p.from, width), yOf(p.took, height), 6, 0, 7); c.stroke();
    }
    for (const p of points) if (p.marked) {
      const x = xOf(p.from, width), y = yOf(p.took, height);
      c.fillStyle = css[OUTCOMES[p.outcome]];
      c.beginPath(); c.arc(x, y, 3, 0, 7); c.fill();
      c.strokeStyle = css.bad; c.lineWidth = 2.5;
      c.beginPath(); c.arc(x, y, 7, 0, 7); c.stroke();
      c.fillStyle = css.bad; c.textAlign = "left"; c.font = "bold 12px system-ui";
      c.fillText(String(data.marked.indexOf(p.id) + 1), x + 9, y - 7);
      c.font = FONT;
    }
  });
}
function hitLatency(x, y) {
  const width = this.width, height = this.height;
  let best = null, nearest = 100;
  for (const p of points) {
    const dx = xOf(p.from, width) - x;
    if (dx > 9 || dx < -9) continue;
    const dy = yOf(p.took, height) - y, away = dx * dx + dy * dy - (p.marked || p.own ? 30 : 0);
    if (away < nearest) { nearest = away; best = p; }
  }
  if (best) {
    return `${best.op} ${best.key}\nclient ${best.client} on ${best.member || "?"}, ${OUTCOMES[best.outcome]} after ${duration(best.took)}\n` +
      `called at ${seconds(best.from)} (operation ${best.id})` + (best.error ? "\n" + best.error : "") +
      activeWords(best.from, best.from + best.took);
  }
  if (x < LEFT || x > width - RIGHT) return "";
  const cell = cells && cells.cells.find(([column, row]) => {
    const a = xOf(column * cells.width_us, width), b = xOf((column + 1) * cells.width_us, width);
    return a <= x && x < b && yOf(10 ** ((row + 1) / cells.per_decade), height) <= y && y < yOf(10 ** (row / cells.per_decade), height);
  });
  if (cell) {
    const took = [0, 1].map(more => duration(10 ** ((cell[1] + more) / cells.per_decade)));
    return `${cell[2]} ok operations of ${took.join(" to ")}\ncalled at ${seconds(cell[0] * cells.width_us)}`;
  }
  const at = timeAt(x, width), active = faultsAt(at, at);
  return active.length ? active.map(f => `${f.words}\n${seconds(f.from)} to ${seconds(f.to)}`).join("\n") : "";
}

// ---- rate --------------------------------------------------------------------------------------------------------
function drawRate(c, width, height) {
  const { rate } = data, count = rate.ok.length, top = 6, bottom = height - 6;
  let most = 1;
  for (let i = 0; i < count; i++) most = Math.max(most, rate.ok[i] + rate.failed[i] + rate.unknown[i]);
  bands(c, width, top, bottom);
  c.textAlign = "right";
  for (const value of ticks(0, most, 3).found) {
    const y = bottom - value / most * (bottom - top);
    c.strokeStyle = css.line; c.lineWidth = 1;
    c.beginPath(); c.moveTo(LEFT, y); c.lineTo(width - RIGHT, y); c.stroke();
    c.fillStyle = css.soft;
    c.fillText(value + "/s", LEFT - 7, Math.min(bottom - 4, y));
  }
  clip(c, width, 0, height, () => {
    for (let i = 0; i < count; i++) {
      const a = xOf(data.begin + i * rate.width_us, width), b = xOf(Math.min(data.end, data.begin + (i + 1) * rate.width_us), width);
      let y = bottom;
      for (const outcome of OUTCOMES) {
        const h = rate[outcome][i] / most * (bottom - top);
        c.fillStyle = css[outcome];
        c.globalAlpha = outcome === "ok" ? .75 : 1;
        if (h > 0) c.fillRect(a, y - h, Math.max(1, b - a - (b - a > 4 ? 1 : 0)), h);
        y -= h;
      }
      c.globalAlpha = 1;
    }
  });
}
function hitRate(x) {
  const i = Math.floor((timeAt(x, this.width) - data.begin) / data.rate.width_us);
  if (x < LEFT || !(i in data.rate.ok)) return "";
  const from = data.begin + i * data.rate.width_us, to = from + data.rate.width_us;
  return `${seconds(from)} to ${seconds(to)}\n` + OUTCOMES.map(o => `${o} ${data.rate[o][i]}/s`).join("\n") + activeWords(from, to);
}

// ---- leaders and faults ------------------------------------------------------------------------------------------
const memberColour = member => css["m" + (Math.max(0, data.members.indexOf(member)) % 6)];
function strip(c, width, y, height, from, to, fill, label, weak, v = view, short = "") {
  const a = xOf(from, width, v), b = xOf(to, width, v), w = Math.max(2, b - a);
  if (b < LEFT || a > width) return;
  c.globalAlpha = weak ? .25 : .85;
  c.fillStyle = fill;
  c.fillRect(a, y, w, height);
  c.globalAlpha = 1;
  const visible = Math.min(b, width - RIGHT) - Math.max(a, LEFT);
  if (c.measureText(label).width + 10 > visible) label = short;
  if (label && c.measureText(label).width + 6 < visible) {
    c.fillStyle = weak ? css.text : css.card;
    c.textAlign = "left";
    c.fillText(label, Math.max(a, LEFT) + 5, y + height / 2 + .5);
  }
}
function drawLeaders(c, width, height) {
  clip(c, width, 0, height, () => {
    for (const span of data.leaders) {
      const label = span.member ? `${span.member}, term ${span.term}` : "no leader";
      strip(c, width, 1, height - 3, span.from, span.to, span.member ? memberColour(span.member) : css.failed, label, !span.member);
    }
  });
}
function hitLeaders(x) {
  const at = timeAt(x, this.width), span = data.leaders.find(s => s.from <= at && at < s.to);
  return span && x >= LEFT ? `${span.member ? span.member + " leads in term " + span.term : "no leader known"}\n${seconds(span.from)} to ${seconds(span.to)}` : "";
}
// Each fault gets a lane in which its name has room: in its bar, else beside it. They are laid out once for a width,
// by what the window shows as it opens, so that nothing jumps while it is moved.
const LANE = 18, MOST_LANES = 30;
const happened = data.faults.filter(f => !f.refused);
function lay(c, width, v, lanes) {
  const ends = [], placed = [];
  for (const fault of happened) {
    const a = xOf(fault.from, width, v), b = Math.max(a + 2, xOf(fault.to, width, v)), room = c.measureText(fault.words).width + 10;
    if (a > width - RIGHT || b < LEFT) continue;
    const fits = room <= Math.min(b, width - RIGHT) - Math.max(a, LEFT), left = !fits && b + room > width - RIGHT;
    const from = left ? a - room : a, to = fits || left ? b : b + room;
    let lane = ends.findIndex(end => end <= from);
    if (lane < 0) lane = ends.length < MOST_LANES ? ends.length : ends.indexOf(Math.min(...ends));
    ends[lane] = Math.max(to, ends[lane] ?? to);
    lanes.set(fault, lane);
    placed.push(fault);
  }
  // Those before and after the window take what lanes there are.
  const count = Math.max(1, ends.length);
  for (const fault of happened.filter(each => !placed.includes(each))) {
    const free = lane => !placed.some(each => lanes.get(each) === lane && each.from < fault.to && fault.from < each.to);
    lanes.set(fault, Math.max(0, [...Array(count).keys()].findIndex(free)));
    placed.push(fault);
  }
  return count;
}
function drawLanes(c, width, top, v, lanes) {
  const bars = happened.map(fault => {
    const a = xOf(fault.from, width, v), b = Math.max(a + 2, xOf(fault.to, width, v));
    return { fault, lane: lanes.get(fault), a, b };
  }).filter(bar => bar.b > LEFT && bar.a < width - RIGHT);
  c.textAlign = "left";
  for (const { fault, lane, a, b } of bars) {
    c.fillStyle = css[faultKind(fault)];
    c.fillRect(a, top + lane * LANE + 1, b - a, LANE - 3);
  }
  const taken = [...bars];
  for (const { fault, lane, a, b } of bars) {
    const wide = c.measureText(fault.words).width, y = top + lane * LANE + LANE / 2;
    if (wide + 10 <= Math.min(b, width - RIGHT) - Math.max(a, LEFT)) {
      c.fillStyle = css.card;
      c.fillText(fault.words, Math.max(a, LEFT) + 5, y);
      continue;
    }
    const free = x => x >= LEFT && x + wide <= width - RIGHT && !taken.some(each => each.fault !== fault && each.lane === lane && each.a < x + wide + 2 && each.b > x);
    const x = [b + 5, a - wide - 5].find(free);
    if (x === undefined) continue;
    c.fillStyle = css.text;
    c.fillText(fault.words, x, y);
    taken.push({ lane, a: x, b: x + wide });
  }
}
function hitLanes(x, y, width, v, lanes) {
  const at = timeAt(x, width, v), lane = Math.floor(y / LANE), slack = 3 * (v.to - v.from) / width;
  const fault = happened.find(f => lanes.get(f) === lane && f.from - slack <= at && at <= f.to + slack);
  return fault && x >= LEFT ? `${fault.words}\n${seconds(fault.from)} to ${seconds(fault.to)}\n${fault.unplanned ? "unplanned" : fault.took_effect ? "took effect" : "no effect was seen"}` : "";
}

// ---- what the members logged ---------------------------------------------------------------------------------------
const LOG_ROW = 15;
function drawLogs(c, width) {
  Object.entries(data.logs.members).forEach(([member, pieces], row) => {
    const most = Math.max(...pieces.map(piece => piece[1])), y = row * LOG_ROW;
    c.textAlign = "right"; c.fillStyle = css.soft;
    c.fillText(member, LEFT - 7, y + LOG_ROW / 2);
    clip(c, width, y, y + LOG_ROW, () => {
      c.fillStyle = css.faint;
      c.fillRect(LEFT, y + 1, width, LOG_ROW - 2);
      for (const [at, lines, warnings] of pieces) {
        const a = xOf(at * data.logs.width_us, width), b = xOf((at + 1) * data.logs.width_us, width);
        c.globalAlpha = .3 + .7 * lines / most;
        c.fillStyle = warnings ? css.unknown : css.soft;
        c.fillRect(a, y + 1, Math.max(1.5, b - a - .5), LOG_ROW - 2);
      }
      c.globalAlpha = 1;
    });
  });
}
function hitLogs(x, y) {
  const [member, pieces] = Object.entries(data.logs.members)[Math.floor(y / LOG_ROW)] || [];
  const width = data.logs.width_us, at = timeAt(x, this.width), slack = 3 * (view.to - view.from) / this.width;
  const piece = pieces && x >= LEFT && pieces.find(([number]) => number * width - slack <= at && at <= (number + 1) * width + slack);
  if (!piece) return "";
  const [number, lines, warnings, text] = piece;
  return `${member} at ${seconds(number * width)}: ${lines} line${lines > 1 ? "s" : ""}` + (warnings ? `, ${warnings} of them warnings` : "") + `\n${text}`;
}

// ---- the run -----------------------------------------------------------------------------------------------------
function zoomable(one, v, all, redraw) {
  let start = null;
  one.canvas.addEventListener("pointerdown", event => { start = event.offsetX; one.canvas.setPointerCapture(event.pointerId); });
  one.canvas.addEventListener("pointerup", event => {
    if (start === null) return;
    const a = timeAt(Math.min(start, event.offsetX), one.width, v), b = timeAt(Math.max(start, event.offsetX), one.width, v);
    if (Math.abs(event.offsetX - start) > 6) { v.from = Math.max(all.from, a); v.to = Math.min(all.to, b); redraw(); }
    start = null;
  });
  one.canvas.addEventListener("dblclick", () => { Object.assign(v, all); redraw(); });
  steer(one, v, all, redraw);
}
const run = document.getElementById("charts");
const whole = { from: data.begin, to: data.end };
const ofRun = new Map();
const stacked = [chart(run, data.unit ? `Duration in ${data.unit}s (log scale) at the ${data.unit} of the call` : "Latency (log scale) at the time of the call", 330, drawLatency, hitLatency,
  "one point an operation; the tables below hold the numbers")];
if (happened.length) {
  stacked.push(chart(run, "Faults", (c, width) => lay(c, width, whole, ofRun) * LANE + 2, (c, width) => clip(c, width, 0, 9999, () => drawLanes(c, width, 0, view, ofRun)),
    function (x, y) { return hitLanes(x, y, this.width, view, ofRun); }, happened.map(f => `${f.words} from ${seconds(f.from)}`).slice(0, 20).join(", ")));
}
if (data.leaders.length) stacked.push(chart(run, "Leader", 24, drawLeaders, hitLeaders, data.leaders.map(s => `${s.member || "nobody"} from ${seconds(s.from)}`).slice(0, 20).join(", ")));
if (data.logs) stacked.push(chart(run, "Log lines by process; orange where there are warnings", Object.keys(data.logs.members).length * LOG_ROW, drawLogs, hitLogs, "their most telling lines stand with the faults below"));
if (!data.unit) stacked.push(chart(run, "Operations ended per second", 110, drawRate, hitRate, "by outcome"));
for (const one of stacked) zoomable(one, view, whole, () => stacked.forEach(each => each.paint()));

const legend = document.getElementById("legend");
function entry(style, text, kind) {
  const span = document.createElement("span"), mark = document.createElement("i");
  mark.className = kind || "";
  mark.style.background = `var(--${style})`;
  span.append(mark, text);
  legend.append(span);
}
entry("ok", "ok");
entry("failed", "\u00d7 failed: it did not happen");
entry("unknown", "\u25c6 unknown: it may have happened");
if (data.marked.length) entry("bad", "contradicting", "ring");
if (data.own.length) entry("text", "a call of the test", "ring own");
for (const kind of [...new Set(happened.map(faultKind))]) entry(kind, `${kind} fault`, "band");
const { shown } = data.points;
const notes = [];
if (cells) notes.push(`The ${shown.all_ok.toLocaleString("en")} ok operations are counted in cells: the darker, the more. The slowest are dots as well.`);
if (shown.other < shown.all_other) notes.push(`Of ${shown.all_other.toLocaleString("en")} failed and unknown operations ${shown.other.toLocaleString("en")} are drawn, evenly chosen.`);
if (shown.without_duration) notes.push(`The first chart leaves out records without a duration (${shown.without_duration.toLocaleString("en")}): messages on streams, and calls that never returned or took no time.`);
document.getElementById("sampled").textContent = notes.join(" ");

// ---- the contradiction -------------------------------------------------------------------------------------------
const ROW = 27, HEAD = 6, STRIP = 30;
function story(box, t) {
  const open = { from: t.from, to: t.to }, v = { ...open };
  const all = { from: Math.min(data.begin, t.from), to: Math.max(data.end, t.to) };
  let counts = data.density.counts, piece = data.density.width_us;
  const lanes = new Map();
  let strips = 0, roof = 0;
  // Close by, where every operation is drawn, they are counted in finer pieces.
  function pieces() {
    counts = data.density.counts; piece = data.density.width_us;
    if (t.left_out || t.own || v.from < t.drawn_from || v.to > t.drawn_to || (v.to - v.from) / piece > 100) return data.begin;
    piece = (v.to - v.from) / 120;
    counts = new Array(121).fill(0);
    for (const bar of t.bars) if (bar.from >= v.from && bar.from <= v.to) counts[Math.floor((bar.from - v.from) / piece)]++;
    return v.from;
  }
  function height(c, width) {
    const near = happened.length ? lay(c, width, open, lanes) : 0;
    strips = HEAD + near * LANE + (near ? 6 : 0);
    roof = strips + STRIP + 6;
    return roof + t.rows.length * ROW + 24;
  }
  function draw(c, width, h) {
    const floor = h - 22;
    c.fillStyle = css.card;
    c.fillRect(0, 0, width, h);
    timeAxis(c, width, floor, roof, v);
    drawCounts(c, width);
    t.rows.forEach((name, row) => {
      const y = roof + row * ROW;
      if (row % 2) { c.fillStyle = css.faint; c.globalAlpha = .6; c.fillRect(0, y, width, ROW); c.globalAlpha = 1; }
      c.fillStyle = css.soft; c.textAlign = "right";
      c.fillText(c.measureText(name).width < LEFT - 8 ? name : name.replace("client ", "").slice(0, 10), LEFT - 7, y + ROW / 2);
    });
    clip(c, width, 0, floor, () => {
      for (const fault of happened) {
        c.globalAlpha = .08; c.fillStyle = css[faultKind(fault)];
        const a = xOf(fault.from, width, v), b = xOf(fault.to, width, v);
        c.fillRect(a, roof, b - a, floor - roof);
        c.globalAlpha = 1;
      }
      drawLanes(c, width, HEAD, v, lanes);
      aside(c, width, roof, floor, v.from, t.drawn_from);
      aside(c, width, roof, floor, t.drawn_to, v.to);
      const taken = t.bars.filter(b => b.number).map(b => ({ row: b.row, from: xOf(b.from, width, v), to: Math.max(xOf(b.from, width, v) + 3, xOf(b.to, width, v)) }));
      const free = (row, from, to) => from > LEFT && to < width - RIGHT && !taken.some(each => each.row === row && each.from < to && each.to > from);
      for (const strong of [false, true]) for (const bar of t.bars) {
        if ((bar.number > 0) !== strong) continue;
        const a = xOf(bar.from, width, v), b = xOf(bar.to, width, v), y = roof + bar.row * ROW + 4, w = Math.max(2.5, b - a);
        if (a + w < LEFT || a > width) continue;
        c.globalAlpha = strong ? 1 : bar.same ? .8 : .22;
        c.fillStyle = strong ? css.bad : css[bar.outcome];
        c.fillRect(a, y, w, ROW - 8);
        c.globalAlpha = 1;
        const label = (strong ? bar.number + "  " : "") + bar.text + (bar.member ? "  on " + bar.member : "");
        c.textAlign = "left";
        if (strong) c.font = "bold 12px system-ui";
        const room = c.measureText(label).width + 10, seen = Math.min(a + w, width - RIGHT) - Math.max(a, LEFT);
        const at = Math.max(a, LEFT) + 5;
        // A label inside its bar, unless another bar of the row would be drawn over it.
        const covered = () => t.bars.some(other => other !== bar && other.row === bar.row && 
          xOf(other.from, width, v) < at + room && xOf(other.to, width, v) > at);
        if (room < seen && (strong || !covered())) { c.fillStyle = strong || bar.same ? css.card : css.text; c.fillText(label, at, y + (ROW - 8) / 2 + .5); }
        else if (strong) {
          // The whole label beside its bar where nothing numbered is in the way, else only the number.
          for (const [said, size] of [[label, room], [String(bar.number), c.measureText(String(bar.number)).width + 10]]) {
            const x = [a + w + 5, a - size + 4].find(at => free(bar.row, at - 2, at + size - 8));
            if (x === undefined) continue;
            c.fillStyle = css.card; c.fillRect(x - 2, y, size - 6, ROW - 8);
            c.fillStyle = css.bad; c.fillText(said, x, y + (ROW - 8) / 2 + .5);
            taken.push({ row: bar.row, from: x - 2, to: x + size - 8 });
            break;
          }
        }
        c.font = FONT;
      }
    });
  }
  // How many operations were called in each piece of the time: all of them, drawn below or not.
  function drawCounts(c, width) {
    let most = 1;
    const zero = pieces();
    const first = Math.max(0, Math.floor((v.from - zero) / piece)), last = Math.min(counts.length - 1, Math.ceil((v.to - zero) / piece));
    for (let i = first; i <= last; i++) most = Math.max(most, counts[i]);
    c.fillStyle = css.soft; c.textAlign = "right";
    c.fillText("all ops", LEFT - 7, strips + STRIP / 2);
    clip(c, width, strips, strips + STRIP, () => {
      c.fillStyle = css.faint;
      c.fillRect(LEFT, strips, width, STRIP);
      c.fillStyle = css.soft; c.globalAlpha = .55;
      for (let i = first; i <= last; i++) {
        const a = xOf(zero + i * piece, width, v), b = xOf(zero + (i + 1) * piece, width, v), h = counts[i] / most * (STRIP - 3);
        if (h > 0) c.fillRect(a, strips + STRIP - h, Math.max(1, b - a - (b - a > 3 ? 1 : 0)), h);
      }
      c.globalAlpha = .3; c.fillStyle = css.bad;
      const a = xOf(open.from, width, v), b = xOf(open.to, width, v);
      if (b - a < (width - LEFT - RIGHT) * .98) c.fillRect(a - 1, strips, Math.max(3, b - a), STRIP);
      c.globalAlpha = 1;
    });
  }
  // Where operations are counted above but not drawn one by one.
  function aside(c, width, top, bottom, from, to) {
    const a = Math.max(LEFT, xOf(from, width, v)), b = Math.min(width - RIGHT, xOf(to, width, v));
    if (b - a < 1) return;
    c.save();
    c.beginPath(); c.rect(a, top, b - a, bottom - top); c.clip();
    c.fillStyle = css.card; c.fillRect(a, top, b - a, bottom - top);
    c.strokeStyle = css.line; c.lineWidth = 1;
    for (let x = a - (bottom - top); x < b; x += 9) { c.beginPath(); c.moveTo(x, bottom); c.lineTo(x + bottom - top, top); c.stroke(); }
    const label = "counted above, not drawn one by one";
    if (c.measureText(label).width + 16 < b - a) {
      const half = c.measureText(label).width / 2 + 8, x = (a + b) / 2, y = (top + bottom) / 2;
      c.fillStyle = css.card; c.fillRect(x - half, y - 11, 2 * half, 22);
      c.fillStyle = css.soft; c.textAlign = "center"; c.fillText(label, x, y);
    }
    c.restore();
  }
  function hit(x, y) {
    if (x < LEFT) return "";
    const width = this.width, row = Math.floor((y - roof) / ROW);
    if (y >= strips && y < roof) {
      const zero = pieces(), i = Math.floor((timeAt(x, width, v) - zero) / piece);
      return i in counts ? `${counts[i]} operations called from ${seconds(zero + i * piece)} to ${seconds(zero + (i + 1) * piece)}` : "";
    }
    if (row < 0) return hitLanes(x, y - HEAD, width, v, lanes);
    let best = null;
    for (const bar of t.bars) {
      if (bar.row !== row) continue;
      const a = xOf(bar.from, width, v) - 3, b = Math.max(a + 8, xOf(bar.to, width, v) + 3);
      if (x >= a && x <= b && (!best || bar.number || (bar.same && !best.number))) best = bar;
    }
    return best ? `${best.text}\n${best.key}\n${best.member ? "on " + best.member + ", " : ""}${seconds(best.from)} to ${seconds(best.to)} (operation ${best.id})` + activeWords(best.from, best.to) : "";
  }
  const one = chart(box, "", height, draw, hit, "the clients' operations around the contradiction; the same stands in words below");
  const clamp = () => { keepWithin(v, all); one.paint(); };
  steer(one, v, all, one.paint);
  one.canvas.addEventListener("wheel", event => {
    if (!event.ctrlKey && !event.shiftKey && !event.metaKey) return;
    event.preventDefault();
    const centre = timeAt(event.offsetX, one.width, v), by = Math.exp((event.deltaY || event.deltaX) / 300);
    const size = Math.max(200, (v.to - v.from) * by);
    const share = (centre - v.from) / (v.to - v.from);
    v.from = centre - share * size;
    v.to = v.from + size;
    clamp();
  }, { passive: false });
  let grip = null;
  one.canvas.addEventListener("pointerdown", event => { grip = event.clientX; one.canvas.setPointerCapture(event.pointerId); });
  one.canvas.addEventListener("pointermove", event => {
    if (grip === null) return;
    const by = (grip - event.clientX) / (one.width - LEFT - RIGHT) * (v.to - v.from);
    grip = event.clientX;
    v.from += by; v.to += by;
    clamp();
  });
  one.canvas.addEventListener("pointerup", () => { grip = null; });
  const tools = document.getElementById("zooms");
  const button = (text, act) => {
    const made = document.createElement("button");
    made.type = "button";
    made.textContent = text;
    made.addEventListener("click", act);
    tools.append(made);
  };
  button("The contradiction", () => { Object.assign(v, open); one.paint(); });
  button("Everything", () => { Object.assign(v, all); one.paint(); });
  for (const bar of t.bars.filter(b => b.number).sort((a, b) => a.number - b.number)) {
    button("Around " + bar.number, () => {
      const size = Math.max(6 * (bar.to - bar.from), 20000);
      v.from = (bar.from + bar.to) / 2 - size / 2;
      v.to = v.from + size;
      clamp();
    });
  }
  button("Closer", () => { const m = (v.from + v.to) / 2, s = (v.to - v.from) / 4; v.from = m - s; v.to = m + s; clamp(); });
  button("Further", () => { const m = (v.from + v.to) / 2, s = (v.to - v.from); v.from = m - s; v.to = m + s; clamp(); });
}
const storyBox = document.getElementById("timeline");
if (storyBox && data.timeline) story(storyBox, data.timeline);

// A run that ended before its first call has nothing to draw.
if (data.end <= 1 && !points.length) document.getElementById("run").hidden = true;

for (const heading of document.querySelectorAll("section[id]:not([hidden]) > h2")) {
  const link = document.createElement("a");
  link.href = "#" + heading.parentElement.id;
  link.textContent = heading.textContent;
  document.getElementById("contents").append(link);
}

for (const button of document.querySelectorAll("button[data-copy]")) {
  button.addEventListener("click", () => {
    navigator.clipboard.writeText(document.getElementById(button.dataset.copy).textContent).then(
      () => { button.textContent = "copied"; }, () => { button.textContent = "select it and copy"; });
  });
}
let waiting = 0;
addEventListener("resize", () => { cancelAnimationFrame(waiting); waiting = requestAnimationFrame(drawAll); });
drawAll();
