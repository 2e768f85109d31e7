//! Runs small programs with the Node.js tracer, and reads what it wrote. It needs `cleave record` around it for the probes.
//! The folders `a`, `b` and `m` are modules. Every value that a test marks has the word "secret".
"use strict";
const assert = require("node:assert/strict");
const { spawnSync } = require("node:child_process");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");

const TRACER = path.join(__dirname, "../node");
const { probes } = JSON.parse(fs.readFileSync(process.env.CLEAVE_RECORD, "utf8"));
const PORTS = Object.fromEntries(Object.entries(process.env).filter(([name]) => name.endsWith("_PORT")));

// Serves one request to itself with `handle`.
const SERVE = `module.exports = (handle, url = "/") => {
  const http = require("http");
  const server = http.createServer(async (request, response) => { await handle(request, response); response.end(); });
  server.listen(0, "127.0.0.1", () => http.get(
    { host: "127.0.0.1", port: server.address().port, path: url, agent: false },
    (response) => response.resume().on("end", () => server.close())));
};`;
// Posts to each path of an application, with marked values wherever a request can have some.
const VISIT = `module.exports = async (application, ...paths) => {
  const server = require("http").createServer(application).listen(0, "127.0.0.1");
  await require("events").once(server, "listening");
  const options = { method: "POST", headers: { "content-type": "application/json", cookie: "secret=secret" }, body: '{"secret": "secret"}' };
  for (const path of paths) await (await fetch("http://127.0.0.1:" + server.address().port + path + "?secret=secret", options)).text();
  server.close();
  server.closeAllConnections();
};`;

// Without `args`, the program is `main.js`, and must print the same as without the tracer.
function record(files, args, packages) {
  const root = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), "cleave-node-")));
  try {
    const folder = path.join(root, "out");
    const node = ["a", "b", "m"].map((name) => [path.join(root, name), name]);
    const skip = ["node_modules", "tests", "main", "serve", "visit"];
    const settings = JSON.stringify({ folder, root, service: "shop", node, skip, probes });
    for (const [name, text] of Object.entries({ "serve.cjs": SERVE, "visit.cjs": VISIT, "out/.log": "", settings, ...files })) {
      fs.mkdirSync(path.dirname(path.join(root, name)), { recursive: true });
      fs.writeFileSync(path.join(root, name), text);
    }
    if (packages) fs.symlinkSync(packages, path.join(root, "node_modules"));

    const options = { cwd: root, encoding: "utf8", timeout: 180_000 };
    const run = (env) => spawnSync(process.execPath, args ?? ["main.js"], { ...options, env: { ...PORTS, ...env } });
    const traced = run({ CLEAVE_RECORD: `${root}/settings`, NODE_OPTIONS: `--require "${TRACER}/tracer.cjs"` });
    assert.equal(traced.status, 0, traced.stdout + traced.stderr);
    if (!args) {
      const plain = run({});
      assert.deepEqual([traced.stdout, traced.stderr], [plain.stdout, plain.stderr]);
    }
    return { stdout: traced.stdout, ...readRecording(folder) };
  } finally {
    fs.rmSync(root, { recursive: true });
  }
}

function readRecording(folder) {
  const read = (name) => fs.readFileSync(path.join(folder, name), "utf8");
  const log = read(".log");
  const text = fs.readdirSync(folder).filter((name) => name.endsWith(".jsonl")).map(read).join("");
  assert.doesNotMatch(log, /"failed"|"unseen"/);
  assert.doesNotMatch(log + text, /secret/i);

  const reports = (key) => log.split("\n").filter(Boolean).flatMap((line) => JSON.parse(line)[key] ?? []);
  const operations = text.split("\n").filter(Boolean).map(spansOf);
  return { log, reports, text, operations, spans: operations[0] ?? [] };
}

function spansOf(line) {
  assert.ok(line.startsWith('{"resourceSpans":[{"resource":{"attributes":[{"key":"service.name"'));
  const spans = JSON.parse(line).resourceSpans[0].scopeSpans[0].spans;
  const names = new Map(spans.map((span) => [span.spanId, span.name]));
  return spans.map((span) => ({
    ...span,
    ...Object.fromEntries(span.attributes.map(({ key, value }) => [key, Object.values(value)[0]])),
    parent: names.get(span.parentSpanId),
    ms: Number(BigInt(span.endTimeUnixNano) - BigInt(span.startTimeUnixNano)) / 1e6,
  }));
}

const column = (spans, key) => spans.slice(1).map((span) => span[key]);

// `PARENT > NAME`, and what applies of `xCALLS`, the role and `background`.
function calls(spans) {
  return spans.slice(1).map((span) => {
    const marks = [span["record.calls"] && `x${span["record.calls"]}`, span["record.role"], span["record.background"] && "background"];
    return [span.parent, ">", span.name, ...marks.filter(Boolean)].join(" ");
  });
}

module.exports = { TRACER, record, column, calls };
