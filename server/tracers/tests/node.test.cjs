//! Tests of the Node.js tracer that need no package.
"use strict";
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { test } = require("node:test");
const { TRACER, calls, column, record } = require("./harness.cjs");

const fixture = (name) => fs.readFileSync(`${__dirname}/fixtures/${name}`, "utf8");

test("a call into another file is a span until its promise settles", () => {
  const { spans, reports } = record({
    "a/index.js": `const b = require("../b");\nexports.inner = () => b.wait("secret");\nexports.outer = () => exports.inner(); // /users/:name/cart`,
    "b/index.js": `\n\nmodule.exports = { async wait(word) { await new Promise((done) => setTimeout(done, 30)); return [word, word]; } };`,
    "main.js": `const a = require("./a"); require("./serve.cjs")(a.outer, "/users/secret/cart?secret");`,
  });
  assert.equal(spans[0].name, "GET /users/…/cart");
  assert.deepEqual(column(spans, "name"), ["outer", "wait"]);
  const wait = spans[2];
  assert.deepEqual([wait.parent, wait.module, wait["code.file.path"], wait["code.line.number"]], ["outer", "b", "b/index.js", "3"]);
  assert.deepEqual([wait["record.argument_bytes"], wait["record.result_bytes"]], ["8", "19"]);
  assert.ok(wait.ms > 25);
  assert.deepEqual(reports("program"), [process.execPath]);
});

test("a word in double quotes stays only where SQLite takes no text", () => {
  const statements = fixture("quoted-words.txt").trim().split("\n");
  const main = `const { describe } = require(${JSON.stringify(`${TRACER}/sql.cjs`)});
    for (const statement of ${JSON.stringify(statements)}) console.log(describe("sqlite", statement).attributes);`;
  const described = record({ "main.js": main }, ["main.js"]).stdout.trim().split("\n");
  for (const [index, statement] of statements.entries()) {
    assert.ok(described[index].includes(JSON.stringify(statement.replaceAll('"secret"', "?"))), described[index]);
  }
});

test("every form of a function is seen", () => {
  const { spans, stdout } = record({
    "a/index.js": fixture("forms.cjs"),
    "main.js": `require("./a")().then((made) => require("./serve.cjs")(async () => {
      for (const call of made.functions) call();
      new made.Old(); new made.Cart().size = made.cart.size;
      made.events.emit("sold"); [...made.items()]; await made.stream().next();
      console.log(made.functions.map((call) => [call.name, call.length, call.constructor.name]).join());
    }));`,
  });
  const marked = fixture("forms.cjs").split("\n").flatMap((line, index) => (line.endsWith("// seen") ? [index + 1] : []));
  assert.equal(marked.length, 26);
  assert.deepEqual(column(spans, "code.line.number").map(Number).sort((x, y) => x - y), marked);
  assert.match(stdout, /AsyncFunction/);
});

test("a function leaves its span whenever it is suspended, and takes no further turn", () => {
  const { spans, stdout } = record({
    "a/index.js": fixture("suspensions.cjs"),
    "b/index.js": `exports.inside = () => {}; exports.outside = () => {};`,
    "main.js": `const a = require("./a"), b = require("./b");
      require("./serve.cjs")(async () => {
        for (const [name, run] of Object.entries(a)) {
          let result = run(b.inside), turns = 0, done = false;
          if (result.next) { const items = result; items.next(); b.outside(); result = items.next(); }
          b.outside();
          Promise.resolve(result).then(() => (done = true));
          while (!done) { await null; turns++; }
          console.log(name, turns);
        }
      });`,
  });
  const names = stdout.match(/^\w+/gm);
  assert.equal(names.length, 8);
  assert.deepEqual(calls(spans).filter((call) => call.includes("inside")), names.map((name) => `${name} > inside x2`));
  assert.deepEqual(calls(spans).filter((call) => call.includes("outside")), ["GET / > outside x10"]);
});

test("ES modules keep their lines, their templates and the identity of their functions", () => {
  const { spans, stdout } = record({
    "package.json": `{"type": "module"}`,
    "a/index.js": `\ufeffexport const text = "é😀".replace(/\`/, "") + \`\r\nexport const kept = 1\`;\r
export const line = () => new Error().stack.match(/index.js:(\\d+)/)[1];
process.on("sale", line);
export default (x) => x + 1;`,
    "main.js": `import next, * as a from "./a/index.js"; import serve from "./serve.cjs"; import vm from "node:vm";
      serve(() => console.log(a.line(), process.off("sale", a.line).emit("sale"), vm.runInNewContext(String(next))(next(1)), a.text));`,
  });
  assert.equal(stdout, "3 false 3 é😀\nexport const kept = 1\n");
  assert.deepEqual(column(spans, "code.line.number"), ["3", "5"]);
});

test("calls in sequence are folded, and concurrent ones are not", () => {
  const { spans } = record({
    "a/index.js": `const two = require("./two"); exports.first = (text) => { two.second(); two.second(); }; exports.wait = async () => { await 0; };`,
    "a/two.js": `exports.second = () => {};`,
    "main.js": `const a = require("./a");
      require("./serve.cjs")(async () => { for (let n = 0; n < 30000; n++) a.first("abc"); await Promise.all([a.wait(), a.wait()]); });`,
  });
  assert.deepEqual(calls(spans), ["GET / > first x30000", "first > second x60000", "GET / > wait", "GET / > wait"]);
  assert.deepEqual([spans[0]["record.function_calls"], spans[1]["record.argument_bytes"]], ["90002", "5"]);
});

test("decorators, closures and callbacks of libraries have roles", () => {
  const { spans } = record({
    "node_modules/orm/index.js": `const cell = (f) => f(), row = (f) => cell(f); exports.load = (f) => row(f); exports.wrap = cell;`,
    "m/index.js": `exports.logged = (inner) => function wrapper(...all) { return inner(...all); };`,
    "b/index.js": `exports.run = require("../m").logged(function run(work) { work(); }); exports.convert = () => {}; exports.plain = () => {};`,
    "a/index.js": `const b = require("../b"), orm = require("orm"); exports.view = () => { b.run(() => {}); orm.load(b.convert); orm.wrap(b.plain); };`,
    "main.js": `require("./serve.cjs")(require("./a").view);`,
  });
  const expected = ["view > wrapper decorator", "wrapper > run", "run > (anonymous) closure", "view > convert callback", "view > plain"];
  assert.deepEqual(calls(spans).slice(1), expected);
});

test("the context survives the events of a request", () => {
  const { operations } = record({
    "b/index.js": `exports.save = () => {};`,
    "a/index.js": `const b = require("../b"); exports.view = (request, response) => { request.resume().on("end", () => response.end(b.save())); };`,
    "main.js": `require("./visit.cjs")(require("./a").view, "/", "/");`,
  });
  assert.deepEqual(operations.map(calls), Array(2).fill(["POST / > view", "view > save"]));
});

test("an operation ends with the response, and later work is background or reported", () => {
  const { spans, reports } = record({
    "m/index.js": `exports.late = () => {};`,
    "b/index.js": `const m = require("../m"), net = require("net"), { setImmediate, setTimeout } = require("timers/promises");
      exports.audit = () => {};
      exports.mail = async (response) => {
        await require("events").once(response, "close"); await setImmediate(); await setTimeout(1100);
        m.late();
        const server = net.createServer((socket) => { socket.resume(); server.close(); });
        server.listen(0, "127.0.0.1", () => net.connect(server.address().port, "127.0.0.1").end("secret"));
      };`,
    "a/index.js": `const b = require("../b"); exports.view = (request, response) => { b.mail(response); response.end(); b.audit(); };`,
    "main.js": `require("./serve.cjs")(require("./a").view);`,
  });
  assert.deepEqual(calls(spans), ["GET / > view", "view > mail background", "view > audit background"]);
  assert.ok(spans[0].endTimeUnixNano <= spans[3].startTimeUnixNano);
  assert.deepEqual(reports("late"), ["m", "b"]);
});

test("imports and first requests are set apart", () => {
  const { operations } = record({
    "b/index.js": `exports.register = () => {};`,
    "m/index.js": `require("../b").register();`,
    "a/index.js": `let count = 0; exports.view = (_, response) => { if (++count > 2) require("../m"); response.end(); };`,
    "main.js": `require("./visit.cjs")(require("./a").view, "/", "/", "/", "/");`,
  });
  assert.deepEqual(operations.map(([root]) => root["record.cold"]), [true, undefined, true, undefined]);
  assert.deepEqual(calls(operations[2]), ["POST / > view"]);
});

test("memory does not grow with the number of requests", () => {
  const files = {
    "a/index.js": `exports.view = async (_, response) => { await 0; response.end(); };`,
    "main.js": `const { view } = require("./a"), { current } = require(${JSON.stringify(`${TRACER}/spans.cjs`)}), seen = [];
      require("./visit.cjs")((...all) => { seen.push(new WeakRef(current())); view(...all); }, ...Array(100).fill("/")).then(() => {
        gc();
        console.log(seen.filter((root) => root.deref()).length < 10);
      });`,
  };
  assert.equal(record(files, ["--expose-gc", "main.js"]).stdout, "true\n");
});

test("a source map gives the module, the file and the line", () => {
  const { spans } = record({
    "a/cart.ts": "",
    "dist/cart.js": `exports.add = () => {};\n//# sourceMappingURL=cart.js.map`,
    "dist/cart.js.map": `{"version": 3, "sources": ["../a/cart.ts"], "names": [], "mappings": "AAIA"}`,
    "main.js": `require("./serve.cjs")(require("./dist/cart").add);`,
  });
  assert.deepEqual([spans[1].module, spans[1]["code.file.path"], spans[1]["code.line.number"]], ["a", "a/cart.ts", "5"]);
});

test("promises keep their identity, their order and their unhandled rejections", () => {
  const { stdout } = record({
    "a/index.js": `exports.same = (promise) => promise; exports.fail = async (name) => { throw name; };`,
    "main.js": `const a = require("./a");
      process.on("unhandledRejection", (reason) => console.log("unhandled", reason));
      require("./serve.cjs")(async () => {
        const promise = Promise.resolve();
        console.log(a.same(promise) === promise);
        a.same(promise).then(() => console.log(1)); promise.then(() => console.log(2));
        try { await a.fail("awaited"); } catch {}
        await Promise.allSettled([a.fail("settled")]);
        await (async () => a.fail("returned"))().catch(() => {});
        const early = Promise.reject("early"); early.catch(() => {}); a.same(early);
        const late = a.fail("late"); await null; await null; late.catch(() => {});
        a.same(a.fail("lost"));
        a.same({ then: () => console.log("lazy") });
      });`,
  });
  assert.equal(stdout, "true\n1\n2\nunhandled lost\n");
});

test("sizes are estimated without running the program's code", () => {
  const { spans } = record({
    "a/index.js": `exports.take = async (value) => { await 0; };`,
    "main.js": `const { take } = require("./a"); class Dto { id = 1 } class Row { save() {} }
      require("./serve.cjs")((request) => {
        const cycle = {}; cycle.self = cycle;
        take(Array.from({ length: 1000 }, () => ({ id: 123, name: "abc" })));
        take({ get lazy() { console.log("ran"); }, cycle, at: new Date(), dto: new Dto(), set: new Set([1]), bytes: Buffer.alloc(3) });
        take(request); take([new Row()]); take(() => {}); take(new Proxy({}, { ownKeys() { console.log("ran"); } }));
      });`,
  });
  assert.equal(spans[1]["record.argument_bytes"], "24001");
  const types = ["IncomingMessage", "Row", "function", "Proxy"].map((type) => `argument \`value\` (${type})`);
  assert.deepEqual(column(spans, "record.not_data"), [undefined, undefined, ...types]);
});

test("outgoing HTTP is a span, and a request without a module is not written", () => {
  const { operations, spans } = record({
    "a/index.js": `exports.call = async (url) => {
      await (await fetch(url, { method: "POST" })).text();
      await new Promise((done) => require("http").get(url, (response) => response.resume().on("end", done)));
    };`,
    "main.js": `const a = require("./a");
      require("./serve.cjs")(async (request, response) => {
        response.setHeader("connection", "close");
        if (request.url !== "/") return;
        await a.call("http://127.0.0.1:" + request.socket.localPort + "/static");
        response.statusCode = 503;
      });`,
  });
  assert.equal(operations.length, 1);
  assert.equal(spans[0].status.code, 2);
  assert.deepEqual(column(spans, "name"), ["call", "POST", "GET"]);
  assert.deepEqual(column(spans, "server.address"), [undefined, "127.0.0.1", "127.0.0.1"]);
});

test("a path without a route is not written", () => {
  const { operations, reports } = record({
    "a/index.js": `exports.call = (url) => url && fetch(url).then((response) => response.text());`,
    "main.js": `const a = require("./a");
      require("./serve.cjs")(async (request, response) => {
        response.setHeader("connection", "close");
        await a.call(request.url === "/" && "http://127.0.0.1:" + request.socket.localPort + "/secret");
        if (request.url !== "/") response.statusCode = 404;
      });`,
  });
  assert.deepEqual([operations.length, reports("dropped")], [1, ["without_route"]]);
});

test("a test is an operation, unless it makes a request", () => {
  const { operations } = record(
    {
      "a/index.js": `exports.run = () => {};`,
      "main.test.js": `const { test } = require("node:test"), a = require("./a");
        test("promise", async () => { await null; a.run(); });
        test("callback", (t, done) => { setTimeout(() => { a.run(); done(); }, 1); });
        test("request", () => new Promise((done) => { a.run(); require("./serve.cjs")(() => done(a.run())); }));`,
    },
    ["main.test.js"],
  );
  assert.deepEqual(operations.map(([root]) => root.name).sort(), ["GET /", "callback", "promise"]);
});

test("threads and workers of a cluster record, and a kill loses nothing finished", () => {
  const { operations } = record({
    "a/index.js": `exports.run = () => {};`,
    "thread.js": `require("./serve.cjs")(require("./a").run);`,
    "main.js": `const a = require("./a"), cluster = require("cluster"), { Worker } = require("worker_threads");
      if (cluster.isPrimary) { cluster.fork(); new Worker("./thread.js"); }
      else require("./serve.cjs")((_, response) => { a.run(); response.on("close", () => setImmediate(() => process.kill(process.pid, "SIGKILL"))); });`,
  });
  assert.equal(operations.length, 2);
});

test("an operation has at most 20,000 spans", () => {
  const { text } = record({
    "a/index.js": `exports.run = async () => { await 0; };`,
    "main.js": `const a = require("./a"); require("./serve.cjs")(() => { for (let n = 0; n < 30000; n++) a.run(); });`,
  });
  assert.equal(text.split('"spanId"').length - 1, 20_000);
  assert.match(text, /"record.truncated"/);
});

test("a program that loads no module leaves nothing", () => {
  const { log, text } = record({ "main.js": "" });
  assert.deepEqual([log, text], ["", ""]);
});

test("long strings are counted apart", () => {
  const { spans } = record({
    "main.js": `require("./serve.cjs")(() => require("./a").rows());`,
    "a/index.js": `exports.rows = () => Array(50).fill([1, "x".repeat(116)]);`,
  });
  assert.deepEqual(column(spans, "record.text_bytes"), ["5000"]);
});
