//! Reads the call stack. That is slow, so callers keep the answer.
"use strict";
const { fileURLToPath } = require("node:url");

// Returns the file of each frame, the nearest first, without those of the tracer and of built-in functions.
/** @param {number} limit */
function callerFiles(limit) {
  const { prepareStackTrace, stackTraceLimit } = Error;
  /** @type {NodeJS.CallSite[]} */
  let sites = [];
  try {
    Error.prepareStackTrace = (_, found) => (sites = found);
    Error.stackTraceLimit = limit;
    void new Error().stack;
  } finally {
    Object.assign(Error, { prepareStackTrace, stackTraceLimit });
  }

  return sites
    .filter((site) => !site.isAsync())
    .map((site) => site.getFileName() ?? "")
    .map((file) => (file.startsWith("file:") ? fileURLToPath(file) : file))
    .filter((file) => file && !file.startsWith(__dirname));
}

/** @param {string} file */
const packageOf = (file) => /.*\/node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(file)?.[1];

module.exports = { callerFiles, packageOf };
