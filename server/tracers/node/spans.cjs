//! Spans, and which of them is the current one.
"use strict";
const { AsyncLocalStorage } = require("node:async_hooks");
const { logOnce } = require("./project.cjs");

/** @typedef {import("./operations.cjs").Operation} Operation */
/** @typedef {import("./calls.cjs").Definition} Definition */
/** @typedef {"view" | "middleware" | "framework" | "decorator" | "callback" | "closure"} Role */

const MAX_SPANS = 20_000;
const Kind = { INTERNAL: 1, SERVER: 2, CLIENT: 3, CONSUMER: 5 };

// With `null`, nothing is recorded.
/** @type {AsyncLocalStorage<Span | null | undefined>} */
const context = new AsyncLocalStorage();
// For code without a context: the test of a runner that gives no function to wrap.
/** @type {{span?: Span}} */
const fallback = { span: undefined };

class Span {
  endTime = 0;
  /** @type {Definition | undefined} */
  definition;
  /** @type {Role | undefined} */
  role;
  // In a rehearsal, whether it runs in the new service.
  /** @type {boolean | undefined} */
  side;
  hasIo = false;

  // It stands for so many calls in sequence. Its start and its end are those of the first.
  calls = 0;
  totalTime = 0;
  isOpen = false;
  isFoldable = true;
  // The last child for each function or connection.
  /** @type {Map<object, Span> | undefined} */
  children;

  measuredCalls = 0;
  argumentBytes = 0;
  resultBytes = 0;
  textBytes = 0;
  /** @type {string | undefined} */
  notData;

  // True if its work can go on after it has returned: it takes a callback, or returns a lazy query.
  isDeferred = false;
  // True if it has sent the response, itself or through what it calls.
  hasAnswered = false;

  /** @param {Operation} operation @param {Span | undefined} parent @param {number} kind @param {string} name @param {string} attributes */
  constructor(operation, parent, kind, name, attributes) {
    this.operation = operation;
    this.parent = parent;
    this.kind = kind;
    this.name = name;
    this.attributes = attributes;
    this.isBackground = operation.isAnswered;
    this.startTime = operation.time();
    this.number = operation.spans.push(this);
  }

  // Returns nothing if the operation is full.
  /** @param {number} kind @param {string} name @param {string} attributes */
  child(kind, name, attributes) {
    if (this.operation.spans.length < MAX_SPANS) return new Span(this.operation, this, kind, name, attributes);
    this.operation.isTruncated = true;
  }

  // Begins a call that leaves the process. The calls that lead to it stay apart, so that a waterfall shows them.
  /** @param {string} name @param {string} attributes */
  client(name, attributes) {
    for (const span of this.withAncestors()) {
      span.isFoldable = false;
      span.hasIo = true;
    }
    return this.child(Kind.CLIENT, name, attributes)?.open();
  }

  withAncestors() {
    /** @type {Span[]} */
    const spans = [this];
    for (let span = this.parent; span; span = span.parent) spans.push(span);
    return spans;
  }

  open() {
    this.calls++;
    this.isOpen = true;
    this.operation.openSpans++;
    return this;
  }

  end(time = this.operation.time()) {
    this.endTime ||= time;
    if (!this.isOpen) return;
    this.isOpen = false;
    this.operation.spanEnded();
  }
}

// Also returns a span whose operation is already written.
function latest() {
  const span = context.getStore();
  return span === undefined ? fallback.span : span;
}

// The span that a new one would be the child of.
function current() {
  const span = latest();
  return span && !span.operation.isClosed ? span : undefined;
}

// Code of `module` works for an operation that is already written.
/** @param {Span} span @param {string | undefined} module */
function reportLate(span, module) {
  if (module && span.operation.kind !== "test") logOnce({ late: module });
}

// The current span, for a call that leaves the process.
function parentOfClient() {
  const span = latest();
  if (!span?.operation.isClosed) return span;
  reportLate(span, span.definition?.module);
}

module.exports = { Kind, Span, context, fallback, latest, current, reportLate, parentOfClient };
