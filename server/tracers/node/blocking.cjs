//! Lets a synchronous function wait for its round trip. A worker thread makes the call, and runs this file too.
"use strict";
const { Worker, parentPort, workerData } = require("node:worker_threads");
const { connect } = require("./remote.cjs");

const TIMEOUT_MS = 30_000;
const State = { WAITING: 0, DONE: 1, FAILED: 2 };

/** @param {number} port @param {string} [axiosFile] @returns {(body: string, isLookup: boolean) => void} */
function connectBlocking(port, axiosFile) {
  const state = new Int32Array(new SharedArrayBuffer(4));
  // Without the options and the environment of the program, it loads no tracer.
  const worker = new Worker(__filename, { workerData: { port, axiosFile, state }, execArgv: [], env: {} });
  worker.on("error", () => {}).unref();

  let isLost = false;
  return (body, isLookup) => {
    Atomics.store(state, 0, State.WAITING);
    if (!isLost) worker.postMessage({ body, isLookup });
    isLost ||= Atomics.wait(state, 0, State.WAITING, TIMEOUT_MS) === "timed-out";
    if (isLost || Atomics.load(state, 0) === State.FAILED) throw Object.assign(new Error(), { code: "no response" });
  };
}

function work() {
  const { port, axiosFile, state } = workerData;
  const client = connect(port, axiosFile);
  parentPort?.on("message", async ({ body, isLookup }) => {
    Atomics.store(state, 0, await client.call(body, isLookup).then(() => State.DONE, () => State.FAILED));
    Atomics.notify(state, 0);
  });
}

if (require.main === module) work();
module.exports = { connectBlocking };
