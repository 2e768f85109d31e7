//! What the probes in the program's functions call. A call from another file becomes a span.
//! `server/crates/probes/src/probe.rs` shows where they stand.
"use strict";
const { noteSource } = require("./literals.cjs");
const { isModelMethod } = require("./models.cjs");
const { attribute } = require("./output.cjs");
const { failed, locate, logOnce, settings } = require("./project.cjs");
const { awaitedIn, delayed, followQuery, isPlainPromise, whenSettled } = require("./promises.cjs");
const { roleOf } = require("./roles.cjs");
const { Estimate } = require("./sizes.cjs");
const { Kind, context, latest, reportLate } = require("./spans.cjs");
// It loads an HTTP client, which takes long.
const rehearsal = settings.rehearsal && require("./rehearsal.cjs");

/** @typedef {import("./spans.cjs").Span} Span */

// Sizes take long. So one of this many calls is measured in a loop, and between the files of one module.
const SIZE_SAMPLING = 16;

// A function of the program.
class Definition {
  spansWithinModule = 0;
  /** @type {Map<Definition | undefined, number>} */
  libraryFrames = new Map();

  /** @param {{file: string, line: number, name: string, parameters: string[], form?: string}} probed */
  constructor({ file, line, name, parameters, form }) {
    // The source map of a compiled file may lead to a test.
    const place = locate(file);
    this.isRecorded = Boolean(place);
    // Symbols are compared faster than paths.
    this.file = Symbol.for(file);
    this.module = place?.module;
    this.path = place?.file;
    this.place = `${this.path}:${line}`;
    this.name = name;
    this.parameters = parameters;
    this.form = form;
    this.isModelMethod = isModelMethod(name, this.path);

    const position = attribute("code.file.path", place?.file) + attribute("code.line.number", line);
    this.attributes = attribute("module", this.module) + position + attribute("record.model_method", this.isModelMethod);
    // For its statements.
    this.location = attribute("code.function.name", name) + position;

    if (place) noteSource(file);
    if (this.module) logOnce({ program: process.execPath });
  }
}

/** @type {Map<string, Definition>} */
const definitions = new Map();

// One call from another file.
class Call {
  /** @type {unknown} */
  result;
  /** @type {Span | null | undefined} */
  outer;
  isInside = false;
  isFinished = false;
  // In a rehearsal, the round trip that it has yet to make.
  /** @type {import("./rehearsal.cjs").RoundTrip | undefined} */
  trip;

  /** @param {Span} span @param {boolean} isMeasured */
  constructor(span, isMeasured) {
    this.span = span;
    this.isMeasured = isMeasured;
    this.startTime = span.operation.time();
  }

  resume() {
    if (this.isInside) return;
    this.isInside = true;
    this.outer = context.getStore();
    context.enterWith(this.span);
  }

  // The function returns to its caller, for now or for good.
  suspend() {
    if (!this.isInside) return;
    this.isInside = false;
    context.enterWith(this.outer);
  }

  // A generator may never be resumed, so its span ends with its first value.
  yield() {
    this.suspend();
    if (this.isFinished) return;
    this.span.notData ??= "result (Generator)";
    this.takeTrip()?.makeBlocking();
    this.finish();
  }

  // `for await` suspends the function after each call of the iterator.
  /** @param {any} iterable */
  iterate(iterable) {
    const key = [Symbol.asyncIterator, Symbol.iterator].find((key) => typeof iterable?.[key] === "function");
    if (!key) return iterable;

    const iterator = iterable[key]();
    const suspending = (/** @type {Function | undefined} */ method) =>
      method &&
      (() => {
        try {
          return method.call(iterator);
        } finally {
          this.suspend();
        }
      });
    return { [key]: () => ({ next: suspending(iterator.next), return: suspending(iterator.return) }) };
  }

  takeTrip() {
    const { trip } = this;
    this.trip = undefined;
    return trip;
  }

  /** @param {any} value */
  return(value) {
    // A promise with fields of its own, such as `cancel`, cannot be replaced.
    const trip = this.trip && isPlainPromise(value) && !Object.getOwnPropertyNames(value).length && this.takeTrip();
    return (this.result = trip ? delayed(value, (result) => trip.make(result)) : value);
  }

  // Returns a round trip for the function to await.
  /** @param {boolean} canAwait */
  exit(canAwait) {
    this.suspend();
    if (this.isFinished) return;

    const { result, span } = this;
    if (isPlainPromise(result)) return this.finishWhenSettled(result);
    const isQuery = typeof result === "object" && followQuery(result, span, (rows) => this.deliver(rows));
    span.isDeferred ||= isQuery;
    this.finish();
    if (isQuery) return;
    return canAwait ? this.takeTrip()?.make(result) : this.deliver(result);
  }

  /** @param {unknown} promise */
  finishWhenSettled(promise) {
    // A promise that is settled already tells so only after the caller has run on.
    /** @type {number | undefined} */
    let returned = this.span.operation.time();
    whenSettled(promise, (value) => {
      this.finish(returned);
      this.deliver(value);
    });
    Promise.resolve().then(() => (returned = undefined));
  }

  finish(time = this.span.operation.time()) {
    this.isFinished = true;
    this.span.totalTime += time - this.startTime;
    this.span.end(time);
  }

  // The value of the result is known. It is too late for a round trip that the caller could await.
  /** @param {unknown} value */
  deliver(value) {
    const { span } = this;
    this.takeTrip()?.makeBlocking(value);
    if (this.isMeasured) span.operation.untimed(() => (span.resultBytes += measure(span, value)));
  }
}

// Returns the size of an argument or of the result, and names it in the span if it is the first that is not data.
/** @param {Span} span @param {unknown} value @param {string} [parameter] */
function measure(span, value, parameter) {
  if (value === undefined) return 0;
  const estimate = new Estimate();
  const bytes = estimate.size(value);
  span.textBytes += Math.min(bytes, estimate.textBytes);
  if (estimate.notData) span.notData ??= `${parameter ? `argument \`${parameter}\`` : "result"} (${estimate.notData})`;
  return bytes;
}

// Returns the span of the same call before, if this one can be folded into it, or else a new one.
/** @param {Span} parent @param {Definition} definition */
function spanFor(parent, definition) {
  const before = parent.children?.get(definition);
  // Once calls have overlapped, later ones are probably not in sequence either.
  const isInSequence = !before || (before.isFoldable && !before.isOpen && !before.isDeferred);
  if (before && isInSequence && before.isBackground === parent.operation.isAnswered) return before;

  const span = parent.child(Kind.INTERNAL, definition.name, definition.attributes);
  if (!span) return undefined;
  span.definition = definition;
  span.role = roleOf(span, parent, definition);
  // One decorator can stand for many functions, and a framework's calls end when the next begins.
  span.isFoldable = isInSequence && !(parent.operation.phase && !parent.definition && span.role !== "callback");
  (parent.children ??= new Map()).set(definition, span);
  return span;
}

/** @param {Span} span @param {Definition} definition */
function isMeasured(span, definition) {
  if (rehearsal) return false;
  // They get the request, which stays with them in any split.
  if (span.role === "view" || span.role === "middleware") return false;
  if (span.calls > 1) return span.measuredCalls > 0 && span.calls % SIZE_SAMPLING === 1;
  return definition.module !== span.parent?.definition?.module || definition.spansWithinModule++ % SIZE_SAMPLING === 0;
}

/** @param {Span} parent @param {string} text @param {unknown[]} args */
function enter(parent, text, args) {
  let definition = definitions.get(text);
  if (!definition) definitions.set(text, (definition = new Definition(JSON.parse(text))));
  if (!definition.isRecorded) return undefined;

  parent.operation.functionCalls++;
  return parent.definition?.file === definition.file ? undefined : cross(parent, definition, args);
}

/** @param {Span} parent @param {Definition} definition @param {unknown[]} args */
function cross(parent, definition, args) {
  const { operation } = parent;
  if (operation.isClosed) {
    if (definition.module !== parent.definition?.module) reportLate(parent, definition.module);
    return undefined;
  }

  const span = spanFor(parent, definition)?.open();
  if (!span) return undefined;
  span.isDeferred ||= span.role !== "middleware" && args.some((value) => typeof value === "function");

  const call = new Call(span, isMeasured(span, definition));
  if (call.isMeasured) {
    span.measuredCalls++;
    operation.untimed(() => args.forEach((value, at) => (span.argumentBytes += measure(span, value, definition.parameters[at]))));
  }
  call.trip = rehearsal?.begin(span, parent, args);
  call.resume();
  return call;
}

// For "enter", `subject` is the definition as JSON, and the result is a call or nothing.
// For the other events, `subject` is that call, and the result takes the place of `value`.
/** @param {unknown} value @param {string} event @param {any} subject @param {unknown[]} args */
function probe(value, event, subject, args) {
  if (subject === undefined) return value;
  if (event !== "enter") return report(value, event, subject);
  try {
    const parent = latest();
    return parent ? enter(parent, subject, args) : undefined;
  } catch (error) {
    return failed(error);
  }
}

/** @param {unknown} value @param {string} event @param {Call} call */
function report(value, event, call) {
  switch (event) {
    case "await":
      value = awaitedIn(value, call.span);
      call.suspend();
      break;
    case "yield":
      call.yield();
      break;
    case "iterate":
      return call.iterate(value);
    case "resume":
      call.resume();
      break;
    case "return":
      return call.return(value);
    case "exit":
    case "settle":
      try {
        return call.exit(event === "settle");
      } catch (error) {
        failed(error);
      }
  }
  return value;
}

/** @param {object} realm */
function install(realm = globalThis) {
  if (!Object.hasOwn(realm, "__cleave")) Object.defineProperty(realm, "__cleave", { value: probe, configurable: true });
}

module.exports = { Definition, install };
