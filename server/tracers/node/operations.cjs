//! `Operation`: a request, a job or a test, with its spans and its clock.
//! Its time ends with the answer. It is written a little later, with the background work that it has begun.
"use strict";
const { clearTimeout, setImmediate, setTimeout } = require("node:timers");
const { attribute, write } = require("./output.cjs");
const { guarded, log, settings } = require("./project.cjs");
const { followPromises } = require("./promises.cjs");
const { Kind, Span, context } = require("./spans.cjs");

// Bound now, because tests replace the clock.
const now = performance.now.bind(performance);
// A signal that ends the process loses the operations that still wait for their background work.
const MAX_BACKGROUND_MS = 1000;
const MAX_NAMES = 10_000;

const warmNames = new Set();
/** @type {Set<Operation>} */
const tests = new Set();
/** @type {Set<Operation>} */
const unwritten = new Set();
// Registered with the first operation.
let closesAtExit = false;

class Operation {
  /** @type {Span[]} */
  spans = [];
  openSpans = 0;
  // All calls of the project's functions, also those within a file.
  functionCalls = 0;
  // The open transaction of each connection.
  transactions = new Map();

  // What the framework is about to call.
  /** @type {"middleware" | "view" | undefined} */
  phase;
  /** @type {Span | undefined} */
  view;
  /** @type {import("./rehearsal.cjs").Trial | undefined} */
  trial;

  // Milliseconds of the tracer's own work, which the clock leaves out.
  overhead = 0;
  pausedAt = 0;
  latest = 0;

  isAnswered = false;
  isClosed = false;
  isCold = false;
  isTruncated = false;
  hasFailed = false;
  hasNoRoute = false;
  // True for a test that sends requests, which stand for it.
  isReplaced = false;
  /** @type {NodeJS.Timeout | undefined} */
  deadline;

  /** @param {"request" | "job" | "test"} kind @param {string} name */
  constructor(kind, name) {
    this.kind = kind;
    this.root = new Span(this, undefined, kind === "job" ? Kind.CONSUMER : Kind.SERVER, name, "");
    if (kind === "test") tests.add(this);
    if (kind === "request") for (const test of tests) test.isReplaced = true;

    followPromises();
    if (!closesAtExit) process.on("exit", () => unwritten.forEach((operation) => operation.close()));
    closesAtExit = true;
  }

  time() {
    return (this.latest = Math.max(this.latest, (this.pausedAt || now()) - this.overhead));
  }

  // Runs the tracer's work while the clock stands still.
  /** @template T @param {() => T} work */
  untimed(work) {
    this.pausedAt = now();
    const result = guarded(work);
    this.overhead += now() - this.pausedAt;
    this.pausedAt = 0;
    return result;
  }

  // The client has its answer.
  answer() {
    if (this.isAnswered) return;
    this.root.end();
    this.trial?.end();
    this.isAnswered = true;
    for (let span = context.getStore(); span; span = span.parent) span.hasAnswered = true;
    unwritten.add(this);
  }

  // What is still open after this turn of the event loop was not awaited, unless the framework has called it.
  closeWhenIdle() {
    setImmediate(() => {
      if (!this.openSpans || this.isClosed) return this.close();
      for (const span of this.spans) {
        if (span.isOpen && !span.endTime && !span.hasAnswered && !span.role && span.parent?.definition) span.isBackground = true;
      }
      this.deadline ??= setTimeout(() => this.close(), MAX_BACKGROUND_MS).unref();
    });
  }

  spanEnded() {
    if (--this.openSpans === 0 && this.deadline) this.closeWhenIdle();
  }

  close() {
    if (this.isClosed) return;
    this.answer();
    this.isClosed = true;
    // Its first call across the boundary may have come after the answer.
    this.trial?.end();
    clearTimeout(this.deadline);
    unwritten.delete(this);
    tests.delete(this);

    if (!this.isReplaced) guarded(() => this.keepOrDrop());
    // A pooled connection keeps the context in which it was opened.
    for (const span of this.spans) span.children = undefined;
    this.spans = [];
  }

  keepOrDrop() {
    const { root, spans } = this;
    if (this.hasNoRoute) return log({ dropped: "without_route" });
    if (!spans.some((span) => span.definition?.module)) return log({ dropped: "without_module" });

    const isFirst = !warmNames.has(root.name) && warmNames.size < MAX_NAMES;
    if (isFirst) warmNames.add(root.name);
    // Each test runs once.
    const isCold = this.kind !== "test" && (isFirst || this.isCold);
    if (settings.rehearsal) return this.trial ? this.trial.report(this, isCold) : log({ dropped: "without_crossing" });

    root.attributes +=
      attribute("record.operation", this.kind) +
      attribute("record.module", this.view?.definition?.module) +
      attribute("record.file", this.view?.definition?.path) +
      attribute("record.function_calls", this.functionCalls) +
      attribute("record.cold", isCold) +
      attribute("record.truncated", this.isTruncated);

    this.completeTimes();
    write(spans, this.hasFailed);
  }

  completeTimes() {
    const end = this.time();
    for (const span of this.spans) {
      span.endTime ||= end;
      span.isBackground ||= Boolean(span.parent?.isBackground);
      if (!span.isBackground) span.endTime = Math.min(span.endTime, this.root.endTime);
    }
    for (const { parent, endTime, isBackground } of [...this.spans].reverse()) {
      if (parent?.isDeferred && parent.isBackground === isBackground) parent.endTime = Math.max(parent.endTime, endTime);
    }
  }
}

module.exports = { Operation };
