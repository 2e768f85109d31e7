//! `cleave record --split`: in half of the requests, each call across the boundary also makes a round trip to the peer.
//! `docs/internals/tracers.md` says on which side a function runs, and how the halves are chosen.
"use strict";
const { randomInt } = require("node:crypto");
const { existsSync, readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { connectBlocking } = require("./blocking.cjs");
const { libraryFiles, log, logOnce, settings } = require("./project.cjs");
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
  /** @param {Operation} operation @param {Trial} trial @param {unknown[]} args */
  constructor(operation, trial, args) {
    this.operation = operation;
    this.trial = trial;
    this.args = args;
    // A service would take such arguments from a URL.
    this.isLookup = args.every((value) => value !== Object(value));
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

// Returns whether a function runs in the new service. Middleware and all that it calls are on both sides.
/** @param {Span} span @param {Span} parent */
function sideOf({ operation, role, definition }, parent) {
  const module = definition?.module ?? "";
  if (role === "middleware") return undefined;
  if (isFramework(parent)) {
    return operation.phase === "middleware" ? undefined : plan.modules.includes(operation.view?.definition?.module ?? module);
  }

  const isCopied = !module || plan.shared.includes(module) || role === "decorator" || role === "callback";
  return isCopied || parent.side === undefined ? parent.side : plan.modules.includes(module);
}

// A call begins. Returns its round trip, if it has one.
/** @param {Span} span @param {Span} parent @param {unknown[]} args */
function begin(span, parent, args) {
  span.side = sideOf(span, parent);
  if (span.side === undefined || span.side === parent.side || span.role || isFramework(parent)) return undefined;

  const { operation } = span;
  const trial = (operation.trial ??= new Trial());
  trial.counts.calls++;
  return trial.isSplit && peer.port ? new RoundTrip(operation, trial, args) : undefined;
}

module.exports = { RoundTrip, Trial, begin };
