//! `cleave record --split`: in half of the requests, each call across the boundary also makes a round trip to the peer.
//! `docs/internals/tracers.md` says on which side a function runs, and how the halves are chosen.
"use strict";
const { randomInt } = require("node:crypto");
const { existsSync, readFileSync } = require("node:fs");
const { dirname } = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { connectBlocking } = require("./blocking.cjs");
const { libraryFiles, log, logOnce, settings } = require("./project.cjs");
const { delayed, isPlainPromise } = require("./promises.cjs");
const { connect } = require("./remote.cjs");
const { isFramework } = require("./roles.cjs");
const { context } = require("./spans.cjs");
const { Copy } = require("./values.cjs");

/** @typedef {import("./spans.cjs").Span} Span */
/** @typedef {import("./operations.cjs").Operation} Operation */

// Concurrent requests slow each other down. So a block of one half has this many requests for each other one that runs.
const BLOCK_PER_CONCURRENT = 8;
// After such a pause, the rest of a long block is not needed.
const IDLE_MS = 50;
const PEER_POLLS = 2_000;
const POLL_MS = 10;

const plan = /** @type {NonNullable<typeof settings.rehearsal>} */ (settings.rehearsal);
const crossingFunctions = new Set(plan.functions);
const layerPaths = new Map(Object.entries(plan.layer_paths));
const { timeOrigin } = performance;
const now = performance.now.bind(performance);
const sleeper = new Int32Array(new SharedArrayBuffer(4));

// Chooses the half of each request. Blocks come in pairs, in random order.
const halves = {
  /** @type {boolean[]} */
  planned: [],
  running: new Set(),
  concurrent: 0,
  lastEnd: 0,

  /** @param {Trial} trial */
  join(trial) {
    if (!this.running.size && now() - this.lastEnd > IDLE_MS) Object.assign(this, { planned: this.planned.slice(0, 1), concurrent: 0 });
    this.concurrent = Math.max(this.concurrent, this.running.size);
    this.running.add(trial);
    if (!this.planned.length) {
      const length = Math.max(1, BLOCK_PER_CONCURRENT * this.concurrent);
      const isSplit = randomInt(2) === 1;
      this.planned = [isSplit, !isSplit].flatMap((half) => Array(length).fill(half));
      this.concurrent = 0;
    }
    return Boolean(this.planned.pop());
  },
};

/** @type {{port: number, client: ReturnType<typeof connect>, block?: ReturnType<typeof connectBlocking>}} */
let peer;

// The port is 0 if the peer could not start.
function findPeer() {
  logOnce({ peer: process.execPath });
  const file = `${settings.folder}/node.port`;
  for (let poll = 0; poll < PEER_POLLS && !existsSync(file); poll++) Atomics.wait(sleeper, 0, 0, POLL_MS);

  const port = existsSync(file) ? Number(readFileSync(file, "utf8")) : 0;
  return { port, client: connect(port, libraryFiles.axios) };
}

// One request with calls across the boundary.
class Trial {
  counts = { calls: 0, bytes: 0, partial_calls: 0, blocking_calls: 0 };

  constructor() {
    this.isCold = !peer;
    peer ??= context.run(null, findPeer);
    this.hasFailed = !peer.port;
    /** @type {boolean} */
    this.isSplit = halves.join(this);
  }

  end() {
    halves.running.delete(this);
    halves.lastEnd = now();
  }

  /** @param {Operation} operation @param {boolean} isCold */
  report({ root, hasFailed }, isCold) {
    const request = {
      operation: root.name,
      start_unix_ns: Math.round((timeOrigin + root.startTime) * 1e6),
      duration_ns: Math.round((root.endTime - root.startTime) * 1e6),
      is_split: this.isSplit,
      is_cold: isCold || this.isCold,
      has_failed: hasFailed || this.hasFailed,
    };
    log({ rehearsed: { ...request, ...this.counts, client: peer.client.name } });
  }
}

// The arguments of a call, which travel with its result. A failure spoils the trial, and never reaches the program.
class RoundTrip {
  /** @param {Operation} operation @param {unknown[]} args @param {Span} [method] That of a model, which is copied without I/O. */
  constructor(operation, args, method) {
    this.operation = operation;
    this.method = method;
    this.args = args;
    // A service would take such arguments from a URL.
    this.isLookup = args.every((value) => value !== Object(value));
  }

  get trial() {
    return (this.operation.trial ??= new Trial());
  }

  // Counts the call. Returns whether its request is in the half that makes round trips.
  count() {
    if (this.operation.isClosed) return false;
    this.trial.counts.calls++;
    return this.trial.isSplit && peer.port > 0;
  }

  // A model's method is counted at its end, when its I/O is known.
  isDue() {
    return !this.method || (this.method.hasIo && this.count());
  }

  /** @param {unknown} result */
  encode(result) {
    const copy = new Copy();
    const body = JSON.stringify(this.operation.untimed(() => copy.of([this.args, result])));
    this.trial.counts.partial_calls += Number(copy.isPartial);
    this.trial.counts.bytes += Buffer.byteLength(body);
    return body;
  }

  /** @param {unknown} [result] */
  async make(result) {
    try {
      if (!this.isDue()) return;
      const body = this.encode(result);
      if (plan.round_trip_ms) await sleep(plan.round_trip_ms);
      await context.run(null, peer.client.call, body, this.isLookup && result !== undefined);
    } catch (error) {
      this.fail(error);
    }
  }

  /** @param {unknown} [result] */
  makeBlocking(result) {
    try {
      if (!this.isDue()) return;
      this.trial.counts.blocking_calls++;
      this.trial.isCold ||= !peer.block;
      peer.block ??= context.run(null, connectBlocking, peer.port, libraryFiles.axios);
      if (plan.round_trip_ms) Atomics.wait(sleeper, 0, 0, plan.round_trip_ms);
      peer.block(this.encode(result), this.isLookup && result !== undefined);
    } catch (error) {
      this.fail(error);
    }
  }

  /** @param {any} error */
  fail(error) {
    this.trial.hasFailed = true;
    logOnce({ warning: `A rehearsed call failed with ${error?.code ?? error?.name}, so its request is left out.` });
  }
}

// Returns whether a span calls from the new service. Middleware and all that it calls are on both sides.
/** @param {Span} parent @param {string} [module] That of the called function. */
function sideBelow(parent, module) {
  if (parent.role === "middleware" || !isFramework(parent)) return parent.side;

  const { phase, view } = parent.operation;
  const first = view?.definition?.module ?? module;
  return phase === "middleware" || first === undefined ? undefined : plan.modules.includes(first);
}

// A call begins. Returns its round trip, if it may have one.
/** @param {Span} span @param {Span} parent @param {unknown[]} args */
function begin(span, parent, args) {
  const { operation, role, definition } = span;
  const module = definition?.module ?? "";
  const place = definition?.place ?? "";
  const dispatcher = operation.view?.definition;
  const isDispatched = dispatcher && plan.dispatchers[dispatcher.place]?.includes(place);
  if (isDispatched && dirname(parent.definition?.path ?? "") === dirname(dispatcher.path ?? "")) {
    span.side = plan.modules.includes(module);
    return undefined;
  }

  const isOnBothSides = role === "middleware" || (role === "view" && place in plan.dispatchers);
  const outer = isOnBothSides ? undefined : sideBelow(parent, module);

  const isInLayer = layerPaths.get(module)?.some((path) => `${definition?.path}/`.startsWith(`${path}/`));
  const isHelper = (role === "callback" || isInLayer) && !crossingFunctions.has(`${module}:${span.name}`);
  const isCopied = !module || plan.shared.includes(module) || role === "decorator" || isHelper;
  span.side = isCopied || outer === undefined ? outer : plan.modules.includes(module);
  if (span.side === outer || role === "closure") return undefined;

  const trip = new RoundTrip(operation, args, definition?.isModelMethod ? span : undefined);
  return trip.method || trip.count() ? trip : undefined;
}

// A statement stands for an empty call of each owner on the other side.
/** @param {Span} parent @param {string[]} owners */
function tripsOfStatement(parent, owners) {
  const side = sideBelow(parent);
  const others = owners.filter((owner) => side !== undefined && plan.modules.includes(owner) !== side);
  return others.map(() => new RoundTrip(parent.operation, [])).filter((trip) => trip.count());
}

// Runs a statement, whose result then waits for its round trips. `holder[key]` is its callback, if it has one.
/** @param {RoundTrip[]} trips @param {() => any} run @param {any} holder @param {string | number} key */
function withTrips(trips, run, holder, key) {
  const wait = async () => {
    for (const trip of trips) await trip.make([]);
  };
  if (holder[key]) {
    holder[key] = new Proxy(holder[key], { apply: (callback, self, args) => void wait().then(() => callback.apply(self, args)) });
    return run();
  }

  const result = run();
  if (isPlainPromise(result)) return delayed(result, wait);
  for (const trip of trips) trip.makeBlocking([]);
  return result;
}

module.exports = { RoundTrip, Trial, begin, tripsOfStatement, withTrips };
