//! Follows promises, callbacks and lazy queries, without changing when they run or whether a rejection is handled.
"use strict";
const { isPromise, isProxy } = require("node:util").types;
const { promiseHooks } = require("node:v8");
const { intercept } = require("./project.cjs");
const { own } = require("./sizes.cjs");
const { context, current } = require("./spans.cjs");

/** @typedef {import("./spans.cjs").Span} Span */

// Lets a subclass put private fields on any object. They are invisible, and much faster than a WeakSet.
class Stamp {
  /** @param {object} target */
  constructor(target) {
    return target;
  }
}

class Handled extends Stamp {
  #isHandled = true;

  /** @param {object} promise */
  static has(promise) {
    return #isHandled in promise;
  }
}

// To watch a promise marks it as handled. If the program does not handle it too,
// a stand-in is rejected in its place, so that Node.js still reports the rejection.
/** @type {WeakMap<object, Promise<never>>} */
const standIns = new WeakMap();
let isFollowing = false;
let isWatching = false;

function followPromises() {
  if (isFollowing) return;
  isFollowing = true;
  promiseHooks.onInit((_, parent) => {
    if (!parent || isWatching || Handled.has(parent) || !Object.isExtensible(parent)) return;
    new Handled(parent);
    standIns.get(parent)?.catch(() => {});
  });
}

// For anything else, `then` may start a lazy query.
/** @param {any} value @returns {boolean} */
const isPlainPromise = (value) => typeof value === "object" && isPromise(value) && value.constructor.name === "Promise";

// Calls `done` with the result, or with its value once it has settled.
/** @param {any} result @param {(value?: unknown, hasFailed?: boolean) => void} done */
function whenSettled(result, done) {
  if (!isPlainPromise(result) || !Object.isExtensible(result)) return done(result);
  isWatching = true;
  Promise.prototype.then.call(result, done, (error) => {
    done(undefined, true);
    if (!Handled.has(result) && !standIns.has(result)) standIns.set(result, Promise.reject(error));
  });
  isWatching = false;
}

// Returns a promise that settles like another one, once `wait` has ended for its value.
/** @param {Promise<unknown>} promise @param {(value?: unknown) => Promise<void>} wait @returns {Promise<unknown>} */
function delayed(promise, wait) {
  const fail = async (/** @type {unknown} */ error) => {
    await wait();
    if (Handled.has(promise)) later.catch(() => {});
    throw error;
  };
  isWatching = true;
  const later = promise.then((value) => wait(value).then(() => value), fail);
  isWatching = false;
  return later;
}

// Makes a call, and reports its end: by the callback in `args`, by its promise, or by its return.
/** @param {any[]} args @param {() => any} call @param {(value?: unknown, hasFailed?: boolean) => void} done */
function untilDone(args, call, done) {
  const index = args.findLastIndex((value) => typeof value === "function");
  if (index >= 0) args[index] = bound(args[index], () => done());
  try {
    const result = call();
    if (index < 0) whenSettled(result, done);
    return result;
  } catch (error) {
    done(undefined, true);
    throw error;
  }
}

// Returns a callback that runs in the present context, which drivers lose.
/** @param {Function} callback @param {(value: unknown) => void} [before] */
function bound(callback, before) {
  const span = context.getStore();
  return new Proxy(callback, {
    apply(target, self, args) {
      before?.(args[0]);
      return context.run(span, Reflect.apply, target, self, args);
    },
  });
}

// Returns the object or the prototype that has `then`. Runs no code of the program.
/** @param {any} value */
function holderOfThen(value) {
  for (let holder = value; typeof holder === "object" && holder && !isProxy(holder); holder = Object.getPrototypeOf(holder)) {
    if (Object.hasOwn(holder, "then")) return typeof own(holder, "then") === "function" ? holder : undefined;
  }
}

// `await` calls `then` a moment later, when the function has left its span.
/** @param {any} value @param {Span} span */
function awaitedIn(value, span) {
  if (isPlainPromise(value) || !(isProxy(value) || holderOfThen(value))) return value;
  const { then } = value;
  if (typeof then !== "function") return value;
  return { then: (/** @type {unknown[]} */ ...args) => context.run(span, Reflect.apply, then, value, args) };
}

// The calls that have returned each lazy query, the innermost first.
/** @type {WeakMap<object, {span: Span, done: (value: unknown) => void}[]>} */
const queries = new WeakMap();
const queryPrototypes = new WeakSet();

// If a result is a lazy query, lets it run in the span that has returned it, and passes its rows to `done`.
/** @param {any} result @param {Span} span @param {(value: unknown) => void} done */
function followQuery(result, span, done) {
  const prototype = holderOfThen(result);
  if (!prototype || prototype === result || own(prototype, Symbol.toStringTag) === "Promise") return false;
  if (!queryPrototypes.has(prototype)) intercept(prototype, "then", runQuery);
  queryPrototypes.add(prototype);

  const inner = queries.get(result) ?? [];
  queries.set(result, inner.at(-1)?.span.parent === span ? [...inner, { span, done }] : [{ span, done }]);
  return true;
}

/** @param {Function} then @param {object} query @param {any[]} args */
function runQuery(then, query, args) {
  const calls = queries.get(query);
  queries.delete(query);
  if (!calls || calls[0].span.operation !== current()?.operation) return then.apply(query, args);

  if (typeof args[0] === "function") args[0] = bound(args[0], (rows) => calls.forEach(({ done }) => done(rows)));
  if (typeof args[1] === "function") args[1] = bound(args[1]);
  return context.run(calls[0].span, Reflect.apply, then, query, args);
}

module.exports = { followPromises, isPlainPromise, whenSettled, delayed, untilDone, bound, awaitedIn, followQuery };
