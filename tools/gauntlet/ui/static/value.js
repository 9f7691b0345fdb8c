// A value as text, JSON, hex or a Kubernetes object.

import { h } from "./dom.js";

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;
const DEEPEST_INDENT = 40;
const SYNTAX = {
  JSON: /^( *)("[^"\\]*(?:\\.[^"\\]*)*": )?(.*?)(,?)$/s,
  Kubernetes: /^( *(?:- )*)((?:field )?\S+:(?: |$))?(.*)()$/s,
};

export const fromBase64 = (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
export const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
export const toHex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits))
    throw new Error("Hex needs two digits, 0 to f, for each byte.");
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** Null unless the bytes are UTF-8 without control characters other than white space. */
export function toText(bytes) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    return /[\0-\x08\x0e-\x1f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

function isJson(text) {
  try {
    return JSON.parse(text) instanceof Object;
  } catch {
    return false;
  }
}

/** Only white space changes. Parsing and printing would round large numbers and reorder names. */
function indentJson(text) {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, DEEPEST_INDENT))}`;
  const spaced = text.match(JSON_TOKEN).map((token) => {
    if (token === "}" || token === "]") {
      depth--;
      return newline() + token;
    }
    if (token === "{" || token === "[") depth++;
    if (token === "{" || token === "[" || token === ",") return token + newline();
    return token === ":" ? ": " : token;
  });
  return spaced.join("");
}

function hexDump(bytes) {
  return Array.from({ length: Math.ceil(bytes.length / 16) }, (_, index) => {
    const part = bytes.subarray(index * 16, index * 16 + 16);
    const letters = String.fromCharCode(...part).replace(/[^ -~]/g, ".");
    return `${(index * 16).toString(16).padStart(8, "0")}  ${toHex(part).padEnd(47)}  ${letters}`;
  });
}

export class Value {
  /** `value` is base64, and `kubernetes` the YAML that the server made of it, if any. */
  constructor({ value, kubernetes }) {
    this.bytes = fromBase64(value);
    this.text = toText(this.bytes);
    this.kubernetes = kubernetes;
    this.encrypted = String.fromCharCode(...this.bytes.subarray(0, 8)) === "k8s:enc:";
    const plain = this.text === null ? ["Hex", "Text"] : ["Text", "Hex"];
    /** The formats that fit, the best first. */
    this.formats = [kubernetes && "Kubernetes", isJson(this.text) && "JSON", ...plain].filter(Boolean);
  }

  lines(format) {
    if (format === "Hex") return hexDump(this.bytes);
    if (format === "Kubernetes") return this.kubernetes.trimEnd().split("\n");
    if (format === "JSON") return indentJson(this.text).split("\n");
    return (this.text ?? new TextDecoder().decode(this.bytes)).split("\n");
  }
}

/** The nodes of one line, with names and values in colour. */
export function highlight(line, format) {
  if (!SYNTAX[format]) return line;
  const [, indent, name, value, comma] = line.match(SYNTAX[format]);
  const literal = /^(-?[\d.]+(e[+-]?\d+)?|true|false|null)$/i.test(value);
  return [indent, name && h("span.name", name), literal ? h("span.literal", value) : value, comma];
}
