//! Learns from Express, Fastify and Koa the route of a request, and when they call middleware or its view.
//! Makes an operation of each job of BullMQ.
"use strict";
const { channel, subscribe } = require("node:diagnostics_channel");
const { followNodeSqlite } = require("./clients.cjs");
const { isLiteral } = require("./literals.cjs");
const { Operation } = require("./operations.cjs");
const { guarded, intercept } = require("./project.cjs");
const { untilDone } = require("./promises.cjs");
const { Request, requests } = require("./requests.cjs");
const { Kind, context, current } = require("./spans.cjs");

// Node.js holds channels weakly.
const FASTIFY_HANDLER = channel("tracing:fastify.request.handler:start");

/** @param {Operation} operation @param {boolean} isView */
function enterPhase(operation, isView) {
  operation.phase = isView ? "view" : "middleware";
  if (!isView || !operation.view) return;
  // The view of an earlier route has passed the request on.
  operation.view.role = "middleware";
  operation.view = undefined;
}

// Middleware that calls `next` is done, and is not the caller of what follows.
/** @param {Operation} operation */
function leaveMiddleware(operation) {
  for (let span = current(); span?.parent && span.operation === operation; span = span.parent) span.endTime ||= operation.time();
  return operation.root;
}

// Express keeps each handler, route and mounted router in a Layer.
/** @param {{exports: any}} module */
function hookExpress(module) {
  const Layer = module.exports;
  /** @type {WeakMap<object, string>} */
  const patterns = new WeakMap();
  /** @param {unknown} _ @param {any[]} args */
  function construct(_, args) {
    const layer = new Layer(...args);
    if (args[0] !== "/") patterns.set(layer, String(args[0]).replace(/\/$/, ""));
    return layer;
  }
  module.exports = new Proxy(Layer, { construct, apply: (target, _, args) => construct(target, args) });

  for (const key of ["handle_request", "handleRequest", "handle_error", "handleError"]) {
    intercept(Layer.prototype, key, (handle, layer, args) => {
      const incoming = args.at(-3);
      const request = requests.get(incoming);
      if (!request) return handle.apply(layer, args);

      guarded(() => {
        noteExpressRoute(request, incoming.baseUrl ?? "", patterns.get(layer), Boolean(layer.route));
        const last = incoming.route?.stack?.findLast((/** @type {any} */ other) => other.method === layer.method);
        enterPhase(request, last === layer && args.length === 3);
        if (request.phase === "view") followEnd(request, args[1]);
      });
      return context.run(leaveMiddleware(request), Reflect.apply, handle, layer, args);
    });
  }
}

// Middleware such as express-session replaces `end`, and does its work when the view calls that.
/** @param {Request} request @param {any} response */
function followEnd(request, response) {
  if (!Object.hasOwn(response, "end")) return;
  intercept(response, "end", (end, self, args) => {
    const parent = current();
    const span = parent?.operation === request && parent.role !== "middleware" && parent.child(Kind.INTERNAL, "end", "");
    if (!span) return end.apply(self, args);

    Object.assign(span, { role: "middleware", isDeferred: true });
    try {
      return context.run(span, Reflect.apply, end, self, args);
    } finally {
      span.end();
    }
  });
}

// `base` is the part of the path that routers have matched, with its values.
/** @param {Request} request @param {string} base @param {string | undefined} pattern @param {boolean} isRoute */
function noteExpressRoute(request, base, pattern, isRoute) {
  if (isRoute) {
    request.route = (request.prefixes?.get(base) ?? "") + (pattern ?? "") || "/";
  } else if (pattern) {
    request.prefixes ??= new Map();
    const outer = base.split("/").slice(0, 1 - pattern.split("/").length).join("/");
    request.prefixes.set(base, (request.prefixes.get(outer) ?? "") + pattern);
  }
}

// Koa and its routers run their middleware through koa-compose.
/** @param {{exports: any}} module */
function hookKoa(module) {
  intercept(module, "exports", (compose, self, [layers]) => {
    if (!Array.isArray(layers)) return compose.call(self, layers);
    // The program can still add to the list.
    const wrapped = new Proxy(layers, {
      get(target, key) {
        const layer = Reflect.get(target, key);
        if (typeof layer !== "function" || !Object.hasOwn(target, key)) return layer;
        return (/** @type {any} */ state, /** @type {Function} */ next) => runKoaLayer(state, layer === target.at(-1), () => layer(state, next));
      },
    });
    return compose.call(self, wrapped);
  });
}

/** @param {any} state Koa's context. @param {boolean} isLast @param {() => unknown} run */
function runKoaLayer(state, isLast, run) {
  const request = requests.get(state?.req);
  if (!request) return run();
  if (state._matchedRoute) request.route = String(state._matchedRoute);
  enterPhase(request, isLast && !request.view && Boolean(request.route));

  const parent = current();
  if (parent?.operation !== request) return context.run(request.root, run);
  // Middleware awaits `next`, but is not the caller of what follows.
  const span = parent.definition && parent.child(Kind.INTERNAL, "next", "");
  if (!span) return run();
  span.role = "framework";
  return untilDone([], () => context.run(span, run), () => span.end());
}

// Fastify announces itself on diagnostics channels.
function install() {
  /** @param {any} incoming @param {any} reply @param {() => void} done */
  function cleaveRecord(incoming, reply, done) {
    const root = guarded(() => {
      // `inject` and HTTP/2 pass no server of `node:http`.
      const request = requests.get(incoming.raw) ?? new Request(incoming.raw, reply.raw);
      request.route = incoming.routeOptions?.url;
      enterPhase(request, false);
      // Options such as `genReqId` have been called already.
      for (const span of request.root.children?.values() ?? []) {
        if (span.definition) Object.assign(span, { role: "middleware", measuredCalls: 0 });
      }
      return request.root;
    });
    context.run(root, done);
  }
  subscribe("fastify.initialization", (/** @type {any} */ { fastify }) => guarded(() => fastify.addHook("onRequest", cleaveRecord)));

  FASTIFY_HANDLER.bindStore?.(context, (/** @type {any} */ message) => {
    const request = requests.get(message.request.raw);
    if (!request) return context.getStore();
    enterPhase(request, true);
    return leaveMiddleware(request);
  });
}

/** @param {any} Worker */
function hookBullMq(Worker) {
  intercept(Worker.prototype, "callProcessJob", (process, worker, args) => {
    guarded(followNodeSqlite);
    // The name of a job can be made of its data.
    const name = args[0]?.name;
    const job = new Operation("job", isLiteral(name) ? `job ${worker.name} ${name}` : `job ${worker.name}`);
    enterPhase(job, true);

    const run = () => context.run(job.root, Reflect.apply, process, worker, args);
    return untilDone([], run, (_, hasFailed) => {
      job.hasFailed = Boolean(hasFailed);
      job.answer();
      job.closeWhenIdle();
    });
  });
}

module.exports = { install, hookExpress, hookKoa, hookBullMq };
