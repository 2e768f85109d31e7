//! The settings from `cleave record`, the module of a file, and the log.
"use strict";
const { appendFileSync, readFileSync } = require("node:fs");
const path = require("node:path");

const MAX_REPORTS = 10_000;

/** @typedef {{modules: string[], shared: string[], round_trip_ms: number, owners: Record<string, string>, functions: string[], layer_paths: Record<string, string[]>, dispatchers: Record<string, string[]>}} Plan */
/** @type {{folder: string, root: string, service: string, node: string[][], skip: string[], probes: string, rehearsal?: Plan}} */
const settings = JSON.parse(readFileSync(process.env.CLEAVE_RECORD ?? "", "utf8"));
settings.node.sort(([a], [b]) => b.length - a.length);
const reported = new Set();

// Returns nothing for libraries and tests. A file of the project need not be in a module.
/** @param {string} file @returns {{file: string, module?: string} | undefined} */
function locate(file) {
  const contains = (/** @type {string} */ start) => (file + path.sep).startsWith(start + path.sep);
  const [start, module] = settings.node.find(([start]) => contains(start)) ?? [settings.root];
  if (!contains(start) || contains(__dirname) || /[.-](test|spec)\.\w+$/.test(file)) return undefined;

  const below = file.slice(start.length).replace(/\.\w+$/, "").split(path.sep);
  if (below.some((part) => settings.skip.includes(part) || part.startsWith("."))) return undefined;
  return { file: path.relative(settings.root, file), module };
}

/** @param {object} report */
function log(report) {
  try {
    const line = JSON.stringify({ language: "node", ...report });
    appendFileSync(path.join(settings.folder, ".log"), `${line}\n`, { mode: 0o600 });
  } catch {
    // There is no other place to say it.
  }
}

/** @param {object} report */
function logOnce(report) {
  const key = JSON.stringify(report);
  if (reported.has(key) || reported.size > MAX_REPORTS) return;
  reported.add(key);
  log(report);
}

// The main file of each web framework and HTTP client that the program has loaded.
/** @type {Record<string, string>} */
const libraryFiles = {};

/** @param {string} name @param {string} file */
function noteLibrary(name, file) {
  libraryFiles[name] = file;
  logOnce({ library: `${name}=${file}` });
}

// The message of an error may contain a value of the program.
/** @param {any} error */
function failed(error) {
  const place = String(error?.stack).split(`${__dirname}/`)[1]?.match(/^\w+\.cjs:\d+/);
  logOnce({ failed: `${error?.code ?? error?.name} in ${place ?? "a hook"}` });
}

// Runs the tracer's own work, whose failure must not reach the program.
/** @template T @param {() => T} work */
function guarded(work) {
  try {
    return work();
  } catch (error) {
    failed(error);
  }
}

// Lets `around` make each call of a method that the holder has or inherits.
/** @param {any} holder @param {string} key @param {(original: any, self: any, args: any[]) => any} around */
function intercept(holder, key, around) {
  if (typeof holder[key] === "function") Reflect.set(holder, key, new Proxy(holder[key], { apply: around }));
}

module.exports = { settings, locate, log, logOnce, libraryFiles, noteLibrary, failed, guarded, intercept };
