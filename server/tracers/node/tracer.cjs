//! The entry of the Node.js tracer. It never prints, never throws into the program, and stores no value.
"use strict";

// They inherit the tracer, but run no code of the program.
const TOOL = /\/(npm|npx|yarn|pnpm|corepack|tsc|nodemon|eslint)(-cli)?(\.[cm]?js)?$/;

function install() {
  const { guarded } = require("./project.cjs");
  // All parts are loaded now, before the program registers a compiler or replaces the clock.
  for (const part of ["calls", "clients", "connections", "requests", "frameworks", "runners", "loading"]) {
    guarded(() => require(`./${part}.cjs`).install());
  }
}

try {
  if (!TOOL.test(process.argv[1] ?? "") && !require("node:worker_threads").isInternalThread) install();
} catch {
  // Without its settings, as in a process that outlives the recording, the tracer does nothing.
}
