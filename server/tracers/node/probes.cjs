//! Asks `cleave record` to put probes into a file. The other side is `server/crates/record/src/probes.rs`.
"use strict";
const { randomUUID } = require("node:crypto");
const { closeSync, constants, existsSync, openSync, readFileSync, unlinkSync, writeFileSync, writeSync } = require("node:fs");
const { fileURLToPath } = require("node:url");
const { noteSource } = require("./literals.cjs");
const { settings, guarded, locate, logOnce } = require("./project.cjs");

const MAX_PAUSE_MS = 20;
const sleeper = new Int32Array(new SharedArrayBuffer(4));

// Throws if `cleave record` has ended.
/** @param {string} line */
function send(line) {
  const pipe = openSync(`${settings.probes}/requests`, constants.O_WRONLY | constants.O_NONBLOCK);
  try {
    writeSync(pipe, line);
  } finally {
    closeSync(pipe);
  }
}

/** @param {object} source @returns {{text?: string, skipped?: string[], error?: string}} */
function ask(source) {
  const name = randomUUID();
  writeFileSync(`${settings.probes}/${name}.source`, JSON.stringify(source));
  send(`${name}\n`);

  const file = `${settings.probes}/${name}.result`;
  for (let pause = 0.1; !existsSync(file); pause = Math.min(pause * 1.3, MAX_PAUSE_MS)) {
    Atomics.wait(sleeper, 0, 0, pause);
    if (pause === MAX_PAUSE_MS) send("");
  }

  const result = JSON.parse(readFileSync(file, "utf8"));
  unlinkSync(file);
  return result;
}

// Returns the text to run. `format` is that of Node's loaders.
/** @param {string} file @param {string} text @param {string | null} [format] */
function instrument(file, text, format) {
  const place = guarded(() => locate(file));
  // A file can pass several hooks.
  if (!place || text.includes("__cleaveCall")) return text;
  if (place.module) logOnce({ program: process.execPath });
  noteSource(file);

  const isTypescript = String(format).endsWith("typescript");
  const options = { needsMap: Boolean(process.env.NODE_V8_COVERAGE), isRehearsal: Boolean(settings.rehearsal) };
  const result = guarded(() => ask({ file, text, isTypescript, ...options }));
  for (const reason of result?.skipped ?? [result?.error ?? "Cleave did not answer"]) {
    logOnce({ unseen: { file: place.file, reason } });
  }
  return result?.text ?? text;
}

// Returns the result of a `load` hook with probes.
/** @param {string} url @param {import("node:module").LoadFnOutput} loaded */
function instrumentLoaded(url, loaded) {
  // OpenTelemetry's import-in-the-middle loads a wrapper under the name of each file.
  const isCode = url.startsWith("file:") && !/[?&]iitm=/.test(url) && /^(module|commonjs)/.test(String(loaded.format));
  if (!isCode || !loaded.source || !locate(fileURLToPath(url))) return loaded;

  const text = typeof loaded.source === "string" ? loaded.source : new TextDecoder().decode(loaded.source);
  return { ...loaded, source: instrument(fileURLToPath(url), text, loaded.format) };
}

module.exports = { instrument, instrumentLoaded };
