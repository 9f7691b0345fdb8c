// The differences between two values, line by line.

import { h } from "./dom.js";
import { highlight } from "./value.js";
import { plural } from "./widgets.js";

const CONTEXT = 6; // unchanged lines around a change
const MOST_LINES = 4000;
const MOST_CELLS = 16e6; // beyond it the changed part is shown as replaced altogether

const tagged = (tag, lines) => lines.map((line) => [tag, line]);

/** Pairs of a tag (del, ins, or div for unchanged) and a line, by the longest common subsequence. */
function align(a, b) {
  const found = [];
  let [i, j] = [0, 0];
  if (a.length * b.length <= MOST_CELLS) {
    const common = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1));
    for (let x = a.length - 1; x >= 0; x--) {
      for (let y = b.length - 1; y >= 0; y--) {
        common[x][y] =
          a[x] === b[y] ? common[x + 1][y + 1] + 1 : Math.max(common[x + 1][y], common[x][y + 1]);
      }
    }
    while (i < a.length && j < b.length) {
      if (a[i] === b[j]) {
        found.push(["div", a[i++]]);
        j++;
      } else {
        found.push(common[i + 1][j] >= common[i][j + 1] ? ["del", a[i++]] : ["ins", b[j++]]);
      }
    }
  }
  return [...found, ...tagged("del", a.slice(i)), ...tagged("ins", b.slice(j))];
}

/** `align`, without spending its time on an equal beginning and end. */
function compare(a, b) {
  const shorter = Math.min(a.length, b.length);
  let [head, tail] = [0, 0];
  while (head < shorter && a[head] === b[head]) head++;
  while (head + tail < shorter && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  const middle = align(a.slice(head, a.length - tail), b.slice(head, b.length - tail));
  return [...tagged("div", a.slice(0, head)), ...middle, ...tagged("div", a.slice(a.length - tail))];
}

/** Takes two Values, or null where the key is absent. Uses the best format in which they differ. */
export function differences(before, after) {
  const values = [before, after].filter(Boolean);
  for (const format of ["Kubernetes", "JSON", "Text", "Hex"]) {
    if (!values.every((each) => (format === "Text" ? each.text !== null : each.formats.includes(format))))
      continue;
    const lines = compare(before?.lines(format) ?? [], after?.lines(format) ?? []);
    if (lines.some(([tag]) => tag !== "div"))
      return h("div.code.diff", { "data-format": format }, fold(lines, format));
  }
  return h("p.notice", "The value is the same.");
}

function fold(lines, format) {
  const shown = [];
  let skipped = 0;
  const endFold = () => {
    if (skipped) shown.push(h("p", plural(skipped, "unchanged line")));
    skipped = 0;
  };
  for (const [index, [tag, line]] of lines.entries()) {
    if (shown.length >= MOST_LINES)
      return [shown, h("p", `${plural(lines.length - index, "more line")} not shown`)];
    if (lines.slice(Math.max(0, index - CONTEXT), index + CONTEXT + 1).every(([near]) => near === "div")) {
      skipped++;
    } else {
      endFold();
      shown.push(h(tag, highlight(line, format)));
    }
  }
  endFold();
  return shown;
}
