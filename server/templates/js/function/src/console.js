// Defines `console`, which QuickJS lacks. Its lines go to `cleave logs`. A project rarely needs to change this file.
// `wit/world.wit` must import this interface.
import { log } from "wasi:logging/logging@0.1.0-draft";

/** @typedef {Parameters<typeof log>[0]} Level */

/** Deeper values are left out, which also ends cycles. */
const DEPTH_MAX = 4;

/**
 * The build runs the top level of all modules, and cannot call Cleave. Those lines wait for the first line of a call.
 * @type {{ level: Level, text: string }[]}
 */
const buildLines = [];
let isBuilding = true;

export function endBuild() {
  isBuilding = false;
}

/** @type {(level: Level, text: string) => void} */
function write(level, text) {
  // A string of WIT cannot hold half of a surrogate pair.
  text = text.replace(/\p{Surrogate}/gu, "\ufffd");
  if (isBuilding) {
    buildLines.push({ level, text });
    return;
  }

  for (const line of buildLines.splice(0)) log(line.level, "during the build", line.text);
  log(level, "", text);
}

/** @type {(value: unknown, depth?: number) => string} */
function show(value, depth = 0) {
  if (typeof value === "string") return depth === 0 ? value : JSON.stringify(value);
  if (typeof value === "function") return `[Function ${value.name}]`;
  if (typeof value !== "object" || value === null || value instanceof RegExp) return String(value);
  if (value instanceof Date) return value.toJSON() ?? String(value);
  if (depth === DEPTH_MAX) return "…";

  if (Array.isArray(value) || value instanceof Set || value instanceof Map || value instanceof Uint8Array) {
    return `[${[...value].map((item) => show(item, depth + 1)).join(", ")}]`;
  }

  const fields = Object.entries(value).map(([key, item]) => `${key}: ${show(item, depth + 1)}`);
  const object = fields.length > 0 ? `{ ${fields.join(", ")} }` : "";
  if (!(value instanceof Error)) return object || "{}";

  const causes = [...(value instanceof AggregateError ? value.errors : []), ...(value.cause == null ? [] : [value.cause])];
  const causeLines = causes.map((cause) => `Caused by: ${show(cause, depth + 1)}`);
  return [String(value), value.stack?.trimEnd(), object, ...causeLines].filter(Boolean).join("\n");
}

/**
 * Joins values with spaces. The first one can have placeholders for the next ones, such as `%s`.
 * @param {unknown[]} values
 */
function format(values) {
  const [first, ...rest] = values;
  if (typeof first !== "string" || rest.length === 0) return values.map((value) => show(value)).join(" ");

  const start = first.replace(/%[sdifjoOc%]/g, (placeholder) => {
    if (placeholder === "%%") return "%";
    if (rest.length === 0) return placeholder;
    const text = show(rest.shift());
    // The value of `%c` is a style for browsers.
    return placeholder === "%c" ? "" : text;
  });
  return [start, ...rest.map((value) => show(value))].join(" ");
}

/** @type {(level: Level) => (...values: unknown[]) => void} */
function writer(level) {
  return (...values) => write(level, format(values));
}

/** @type {Map<string, number>} */
const counts = new Map();
/** @type {Map<string, number>} */
const timers = new Map();

/** @type {(label?: string, ...values: unknown[]) => void} */
function timeLog(label = "default", ...values) {
  const start = timers.get(label);
  if (start === undefined) write("warn", `there is no timer "${label}"`);
  else write("info", format(["%s: %s ms", label, (performance.now() - start).toFixed(3), ...values]));
}

const info = writer("info");

globalThis.console = {
  log: info,
  info,
  warn: writer("warn"),
  error: writer("error"),
  debug: writer("debug"),
  trace: writer("trace"),

  assert(condition, ...values) {
    if (!condition) write("error", `Assertion failed: ${format(values)}`);
  },
  count(label = "default") {
    counts.set(label, (counts.get(label) ?? 0) + 1);
    info(`${label}: ${counts.get(label)}`);
  },
  countReset(label = "default") {
    counts.delete(label);
  },
  time(label = "default") {
    timers.set(label, performance.now());
  },
  timeLog,
  timeEnd(label = "default") {
    timeLog(label);
    timers.delete(label);
  },

  // A log has only plain lines.
  dir: (value) => info(value),
  table: (value) => info(value),
  dirxml: info,
  group: info,
  groupCollapsed: info,
  groupEnd() {},
  clear() {},
  timeStamp() {},
};
