//! Times calls to the peer, for the estimates of a recording. `call_costs.rs` reads its line of JSON.
//! The arguments are the port of the peer, and `NAME=FILE` for the libraries that the recorded program used.
"use strict";
const { setTimeout: sleep } = require("node:timers/promises");
const { connect, libraryFiles } = require("./remote.cjs");

const WARM_UP_MS = 1500;
const MEASURE_MS = 1500;
const MIN_TURNS = 3;
// Number of calls in a loop, and of calls at the same time.
const CALLS = 8;
const PAUSE_MS = 10;

const SMALL = [{ id: 1, name: "item 1", price: 9.5 }];
const ROWS = Array.from({ length: 2_000 }, (_, id) => ({ id, name: `item ${id}`, price: id / 4 }));
const TEXT = ["A line of a long text, with a break after it.\n".repeat(8_000)];

const [port, ...libraries] = process.argv.slice(2);
const client = connect(Number(port), libraryFiles(libraries).axios);

// Returns the ns for each of some calls at the same time.
/** @param {unknown} values */
async function timed(values, calls = 1) {
  const start = performance.now();
  await Promise.all(Array.from({ length: calls }, () => client.call(JSON.stringify(values ?? []), !values)));
  return Math.round(((performance.now() - start) * 1e6) / calls);
}

async function measure() {
  // The compiler needs thousands of calls, and gets more of them if they overlap.
  let end = performance.now() + WARM_UP_MS;
  while (performance.now() < end) await Promise.all([timed(SMALL, CALLS), timed(undefined, CALLS)]);

  /** @type {Record<string, number[]>} */
  const times = { bare: [], warm: [], cold: [], parallel: [], rows: [], text: [] };
  end = performance.now() + MEASURE_MS;
  // The kinds take turns, so that a busy moment of the machine hits them alike.
  while (times.cold.length < MIN_TURNS || performance.now() < end) {
    await sleep(PAUSE_MS);
    times.cold.push(await timed(SMALL));
    for (let call = 0; call < CALLS; call++) times.warm.push(await timed(SMALL));
    for (let call = 0; call < CALLS; call++) times.bare.push(await timed(undefined));
    times.parallel.push(await timed(SMALL, CALLS));
    times.rows.push(await timed(ROWS));
    times.text.push(await timed(TEXT));
  }

  const sizes = { rows_bytes: JSON.stringify(ROWS).length, text_bytes: JSON.stringify(TEXT).length };
  process.stdout.write(`${JSON.stringify({ client: client.name, ...sizes, ...times })}\n`, () => process.exit());
}

measure();
