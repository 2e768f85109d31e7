//! Watches the files that the program loads: through Node's two loaders, or through those of jest and vitest.
//! Probes go in after all compilers, which would otherwise check their types or cache them.
"use strict";
const { pathToFileURL } = require("node:url");
const vm = require("node:vm");
const { isMainThread } = require("node:worker_threads");
const { install: exposeProbe } = require("./calls.cjs");
const libraries = require("./libraries.cjs");
const { instrument, instrumentLoaded } = require("./probes.cjs");
const { guarded, intercept, logOnce } = require("./project.cjs");
const { followJestGlobals, followVitest, vitestSourceMap } = require("./runners.cjs");
const { context, current } = require("./spans.cjs");

/** @type {any} */
const Module = require("node:module");

// The functions in which vitest, and jest before version 30, run a file.
const VITEST_WRAPPER = /^('use strict';async \([^)]*\)=>\{\{)([^]*)(\n\}\})$/;
const JEST_WRAPPER = /^(\(\{"Object.<anonymous>":function\([^)]*\)\{)([^]*)(\n\}\}\);)$/;

function install() {
  intercept(Module.prototype, "_compile", (compile, module, [text, file, ...rest]) => {
    if (file?.endsWith("/jest-runtime/build/index.js")) guarded(followRealms);
    return runFile(file, module, () => compile.call(module, instrument(file ?? "", text, rest[0]), file, ...rest));
  });
  if (process.env.VITEST) followRealms();

  if (hasSynchronousHooks()) registerSynchronousHook();
  else if (!Module.register) logOnce({ warning: "ES modules are not recorded before Node.js 18.19." });
  else if (isMainThread) registerAsynchronousHook();
}

// Earlier ones fail if the program registers an asynchronous hook too.
function hasSynchronousHooks() {
  const isAtLeast = (/** @type {string} */ version) => process.versions.node.localeCompare(version, "en", { numeric: true }) >= 0;
  return isAtLeast("25.1.0") || (isAtLeast("24.11.1") && !isAtLeast("25")) || (isAtLeast("22.22.3") && !isAtLeast("23"));
}

function registerSynchronousHook() {
  /** @type {import("node:module").LoadHookSync} */
  function load(url, options, next) {
    noteImport();
    const loaded = next(url, options);
    // What `require` loads may still be compiled, and then passes `_compile`.
    return [...options.conditions].includes("import") ? instrumentLoaded(url, loaded) : loaded;
  }

  let own = Module.registerHooks({ load });
  intercept(Module, "registerHooks", (register, self, args) => {
    const theirs = register.apply(self, args);
    own.deregister();
    own = register({ load });
    return theirs;
  });
}

function registerAsynchronousHook() {
  const loader = pathToFileURL(`${__dirname}/loader.mjs`);
  Module.register(loader);
  intercept(Module, "register", (register, self, args) => {
    register.apply(self, args);
    register(loader);
  });
}

function noteImport() {
  const span = current();
  if (span) span.operation.isCold = true;
}

// What a file calls while it is loaded is no part of a request.
/** @param {string} file @param {{exports: any}} module @param {() => unknown} run */
function runFile(file, module, run) {
  noteImport();
  const result = current() ? context.run(null, run) : run();
  guarded(() => libraries.hook(file, module));
  return result;
}

/** @param {string} text @param {any} options */
function instrumentWrapped(text, options) {
  const [, before, body, after] = VITEST_WRAPPER.exec(text) ?? JEST_WRAPPER.exec(text) ?? [];
  const file = options?.filename;
  return body && file ? before + instrument(file, body + vitestSourceMap(file)) + after : text;
}

/** @param {any} realm */
function enterRealm(realm) {
  guarded(() => {
    exposeProbe(realm);
    if (process.env.VITEST) followVitest(realm);
    else followJestGlobals(realm);
  });
}

// `body` is a CommonJS file as a function, whose first argument is its module.
/** @param {Function} body @param {string} file */
const asFile = (body, file) =>
  new Proxy(body, { apply: (target, self, args) => runFile(file, args[0], () => Reflect.apply(target, self, args)) });

function followRealms() {
  intercept(vm, "compileFunction", (compile, self, [text, parameters, options]) => {
    if (!options?.parsingContext || parameters?.[0] !== "module") return compile.call(self, text, parameters, options);
    enterRealm(options.parsingContext);
    return asFile(compile.call(self, instrument(options.filename, text), parameters, options), options.filename);
  });

  intercept(vm, "runInThisContext", (run, self, [text, options]) => {
    enterRealm(globalThis);
    return run.call(self, instrumentWrapped(text, options), options);
  });

  vm.Script = new Proxy(vm.Script, {
    construct(target, [text, options], newTarget) {
      const script = Reflect.construct(target, [instrumentWrapped(text, options), options], newTarget);
      intercept(script, "runInContext", (run, self, args) => {
        enterRealm(args[0]);
        const result = run.apply(self, args);
        const key = "Object.<anonymous>";
        if (result?.[key]) result[key] = asFile(result[key], options.filename);
        return result;
      });
      return script;
    },
  });

  // Only with --experimental-vm-modules.
  vm.SourceTextModule &&= new Proxy(vm.SourceTextModule, {
    construct(target, [text, options], newTarget) {
      if (options?.context) enterRealm(options.context);
      return Reflect.construct(target, [instrument(options?.identifier ?? "", text), options], newTarget);
    },
  });
}

module.exports = { install };
