//! Makes an operation of each test of node:test, mocha, jest and vitest.
"use strict";
const { AsyncResource } = require("node:async_hooks");
const { followNodeSqlite } = require("./clients.cjs");
const { Operation } = require("./operations.cjs");
const { guarded, intercept, logOnce } = require("./project.cjs");
const { untilDone } = require("./promises.cjs");
const { context, fallback } = require("./spans.cjs");

const followed = new WeakSet();
/** @type {any} */
let vitestWorker;

/** @param {string | undefined} name */
function beginTest(name) {
  guarded(followNodeSqlite);
  return new Operation("test", name ?? "test");
}

/** @param {Function} body @param {() => string} nameOf @param {boolean} [hasRow] Its arguments are values of a table. */
function asTest(body, nameOf, hasRow) {
  return new Proxy(body, {
    apply(target, self, args) {
      const test = beginTest(guarded(nameOf));
      const run = () => context.run(test.root, Reflect.apply, target, self, args);
      return untilDone(hasRow ? [] : args, run, () => test.close());
    },
  });
}

/** @param {any} prototype That of AsyncResource, or of the tests of node:test. */
function hookNodeTests(prototype) {
  followed.add(prototype);
  intercept(prototype, "runInAsyncScope", (run, resource, args) => {
    if (resource.parent && resource.constructor.name === "Test" && args[1]?.constructor?.name === "TestContext") {
      args[0] = asTest(args[0], () => args[1].fullName ?? resource.name);
    }
    return run.apply(resource, args);
  });
}

// Each test of node:test is an AsyncResource. Its own events have neither the test's body nor its full name.
function install() {
  hookNodeTests(AsyncResource.prototype);

  // In Node.js 26, tests override that method. Their class is not exported, but its constructor sets this property.
  Object.defineProperty(AsyncResource.prototype, "subtests", {
    configurable: true,
    set(value) {
      Object.defineProperty(this, "subtests", { value, configurable: true, enumerable: true, writable: true });
      const prototype = Object.getPrototypeOf(this);
      if (Object.hasOwn(prototype, "runInAsyncScope") && !followed.has(prototype)) hookNodeTests(prototype);
    },
  });
}

/** @param {any} Runnable */
function hookMocha(Runnable) {
  intercept(Runnable.prototype, "run", (run, test, args) =>
    (test.type === "test" ? asTest(run, () => test.fullTitle()) : run).apply(test, args),
  );
}

// Wraps `test`, and with it `test.only` and `test.each(table)`.
/** @param {any} declare @param {any} globals @param {boolean} [hasRow] @returns {any} */
function declaring(declare, globals, hasRow) {
  if (typeof declare !== "function" || followed.has(declare)) return declare;
  const wrapper = new Proxy(declare, {
    get: (target, key) => (/^(only|each|concurrent)$/.test(String(key)) ? declaring(target[key], globals, key === "each") : target[key]),
    apply(target, self, args) {
      // The title of a row has its values, so the template names the test.
      const nameOf = () => (hasRow ? String(args[0]) : globals.expect.getState().currentTestName);
      if (typeof args[1] === "function" && !Array.isArray(args[0])) args[1] = asTest(args[1], nameOf, hasRow);
      return declaring(Reflect.apply(target, self, args), globals, hasRow);
    },
  });
  followed.add(wrapper);
  return wrapper;
}

/** @param {any} globals Those of a realm, or of `@jest/globals`. */
function followJestGlobals(globals) {
  for (const key of ["test", "it"]) globals[key] &&= declaring(globals[key], globals);
}

/** @param {any} Runtime */
function hookJest(Runtime) {
  intercept(Runtime.prototype, "setGlobalsForRuntime", (set, runtime, args) => {
    guarded(() => followJestGlobals(args[0]));
    return set.apply(runtime, args);
  });
}

/** @param {any} task @returns {string} */
function vitestName(task) {
  // The title of a row has its values.
  const name = task.each ? "each" : task.name;
  return task.suite ? `${vitestName(task.suite)} > ${name}` : name;
}

// The exports of vitest cannot be replaced, but its worker notes which test runs.
/** @param {any} realm */
function followVitest(realm) {
  const worker = realm.__vitest_worker__;
  if (!worker || worker === vitestWorker) return;
  vitestWorker = worker;

  const { enabled, provider } = worker.config?.coverage ?? {};
  if (enabled && provider === "v8") logOnce({ warning: "vitest's V8 coverage is wrong while Cleave records; run without --coverage." });

  let task = worker.current;
  Object.defineProperty(worker, "current", {
    configurable: true,
    enumerable: true,
    get: () => task,
    set(next) {
      task = next;
      fallback.span?.operation.close();
      fallback.span = task?.type === "test" ? beginTest(guarded(() => vitestName(task))).root : undefined;
    },
  });
}

// Returns the comment that vitest leaves out of a file's code from version 5 on.
/** @param {string} file */
function vitestSourceMap(file) {
  const map = vitestWorker?.evaluatedModules?.getModuleById?.(file)?.meta?.sourceMap;
  return typeof map === "string" ? `\n//# sourceMappingURL=data:application/json;base64,${Buffer.from(map).toString("base64")}` : "";
}

module.exports = { install, hookMocha, hookJest, followJestGlobals, followVitest, vitestSourceMap };
