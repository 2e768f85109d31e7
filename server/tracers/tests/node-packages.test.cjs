//! Tests of the Node.js tracer with each package that the manual names. `package.json` has their versions.
"use strict";
const assert = require("node:assert/strict");
const { test } = require("node:test");
const harness = require("./harness.cjs");

const { calls, column } = harness;
const PACKAGES = `${process.env.CLEAVE_TRACER_PACKAGES}/node_modules`;
const record = (files, args = ["main.js"]) => harness.record({ "package.json": "{}", ...files }, args, PACKAGES);

const PRICE = { "b/index.js": `exports.price = (name) => { if (name === "secret-error") throw new Error(name); return name; };` };
const THREE_PRICES = `const { price } = require("../b"), prices = (name) => [name, name, name].map((item) => price(item));`;
const PATHS = `"/shop/secret/users/secret", "/shop/secret/users/secret-error", "/secret"`;
const ROUTE = "POST /shop/:shop/users/:name";

function checkFramework(files, expected) {
  const { operations, reports } = record({ ...PRICE, ...files });
  assert.deepEqual(calls(operations[0]), expected);
  assert.deepEqual(
    operations.map(([root]) => [root.name, root["record.module"], root.status?.code]),
    [[ROUTE, "a", undefined], [ROUTE, "a", 2]],
  );
  assert.deepEqual(reports("dropped"), ["without_route"]);
}

const CHECK_THEN_SHOW = [`${ROUTE} > check middleware`, `${ROUTE} > show view`, "show > price x3"];

for (const express of ["express", "express4"]) {
  test(express, () => {
    const files = {
      "m/index.js": `exports.check = (request, response, next) => next();`,
      "a/index.js": `${THREE_PRICES} exports.show = (request, response) => response.json(prices(request.params.name));`,
      "main.js": `const express = require("${express}"), users = express.Router().post("/users/:name", require("./m").check, require("./a").show);
        require("./visit.cjs")(express().use(express.json()).use("/shop/:shop", users), ${PATHS});`,
    };
    checkFramework(files, CHECK_THEN_SHOW);
  });
}

test("what middleware does within a wrapper, or at the end of a response, is not the work of the view", () => {
  const { spans } = record({
    "m/index.js": `exports.unless = (skip, middleware) => function wrapper(request, response, next) { skip ? next() : middleware(request, response, next); };`,
    "a/index.js": `exports.show = (request, response) => response.end();`,
    "main.js": `const database = new (require("better-sqlite3"))(":memory:");
      const session = (request, response, next) => {
        database.exec("SELECT 1");
        const { end } = response;
        response.end = () => setImmediate(() => { database.exec("CREATE TABLE sessions (id)"); end.call(response); });
        next();
      };
      require("./visit.cjs")(require("express")().use(require("./m").unless(false, session)).post("/", require("./a").show), "/");`,
  });
  assert.deepEqual(calls(spans), ["POST / > wrapper middleware", "wrapper > SELECT", "POST / > show view", "show > end middleware", "end > CREATE"]);
});

const FASTIFY_CLIENTS = {
  Fastify: `require("./visit.cjs")(app.routing, ${PATHS})`,
  "Fastify's inject": `for (const url of [${PATHS}]) await app.inject({ method: "POST", url, body: { secret: 1 } })`,
};
for (const [name, visit] of Object.entries(FASTIFY_CLIENTS)) {
  test(name, () => {
    const files = {
      "m/index.js": `exports.check = (request, reply, done) => done();`,
      "a/index.js": `${THREE_PRICES} module.exports = async (app) => { app.post("/users/:name", async function show({ params }) { return prices(params.name); }); };`,
      "main.js": `const app = require("fastify")().addHook("preHandler", require("./m").check).register(require("./a"), { prefix: "/shop/:shop" });
        app.ready().then(async () => { ${visit}; });`,
    };
    checkFramework(files, CHECK_THEN_SHOW);
  });
}

test("Koa", () => {
  const files = {
    "m/index.js": `exports.check = async (context, next) => { await next(); };`,
    "a/index.js": `${THREE_PRICES} exports.show = (context) => { context.body = prices(context.params.name); };`,
    "main.js": `const router = new (require("@koa/router").Router)({ prefix: "/shop/:shop" }).post("/users/:name", require("./a").show);
      require("./visit.cjs")(new (require("koa"))().use(require("./m").check).use(router.routes()).callback(), ${PATHS});`,
  };
  checkFramework(files, [`${ROUTE} > check middleware`, "check > next framework", "next > show view", "show > price x3"]);
});

test("NestJS", () => {
  const files = {
    "tsconfig.json": `{"compilerOptions": {"experimentalDecorators": true}}`,
    "m/index.ts": `export class Guard { canActivate() { return true; } }`,
    "a/index.ts": `import { Controller, Module, Param, Post, UseGuards } from "@nestjs/common"; import { Guard } from "../m"; ${THREE_PRICES}
      @Controller("shop/:shop") @UseGuards(Guard) class UserController { @Post("users/:name") show(@Param("name") name: string) { return prices(name); } }
      @Module({ controllers: [UserController] }) export class Shop {}`,
    "main.js": `require("@nestjs/common");
      const { NestFactory } = require("@nestjs/core"), unregister = require("tsx/cjs/api").register(), { Shop } = require("./a/index.ts");
      unregister();
      NestFactory.create(Shop, { logger: false }).then(async (app) => require("./visit.cjs")((await app.init()).getHttpAdapter().getInstance(), ${PATHS}));`,
  };
  checkFramework(files, [`${ROUTE} > Guard.canActivate middleware`, `${ROUTE} > UserController.show view`, "UserController.show > price x3"]);
});

const TYPED = {
  "b/price.ts": `type Cents = number;\n\nexport const price = <T,>(item: T): Cents => 1;\n\nexport function line() {\n  return new Error().stack!.match(/price.ts:(\\d+)/)![1];\n}\nexport const end = 1;`,
  "b/index.ts": `export * from "./price.ts";`,
  "a/index.ts": `import { line, price } from "../b/index.ts";\nexport async function show(): Promise<void> { price(await price(1)); console.log(line()); }`,
  "main.ts": `import { show } from "./a/index.ts"; import serve from "./serve.cjs"; serve(show);`,
};
const TSX = "node_modules/tsx/dist/cli.mjs";
const COMPILERS = [
  { name: "type stripping", type: "module", args: ["main.ts"] },
  { name: "tsx with ES modules", type: "module", args: [TSX, "main.ts"] },
  { name: "tsx with CommonJS", type: "commonjs", args: [TSX, "main.ts"] },
];
for (const { name, type, args } of COMPILERS) {
  test(name, () => {
    const { spans, stdout } = record({ ...TYPED, "package.json": JSON.stringify({ type }) }, args);
    assert.deepEqual(calls(spans), ["GET / > show", "show > price x2", "show > line"]);
    assert.deepEqual([...column(spans, "code.line.number"), stdout], ["2", "3", "5", "6\n"]);
  });
}

const SHOP = { ...PRICE, "a/index.js": `${THREE_PRICES} exports.show = async () => prices(await "secret");` };
const SUITE = `describe("shop", () => { it("shows", async () => { await show(); }); });`;
const RUNNERS = {
  mocha: { args: ["node_modules/mocha/bin/mocha.js", "main.test.js"], start: `const { show } = require("./a");` },
  jest: { args: ["node_modules/jest/bin/jest.js", "--coverage"], start: `const { show } = require("./a");` },
  "jest without globals": {
    args: ["node_modules/jest/bin/jest.js", "--injectGlobals=false"],
    start: `const { show } = require("./a"), { describe, it } = require("@jest/globals");`,
  },
};
for (const [name, { args, start }] of Object.entries(RUNNERS)) {
  test(name, () => {
    const { operations } = record({ ...SHOP, "main.test.js": start + SUITE }, args);
    assert.deepEqual(operations.map(calls), [["shop shows > show", "show > price x3"]]);
  });
}

for (const pool of ["forks", "vmThreads"]) {
  test(`vitest with ${pool}`, () => {
    const suite = `import { describe, it } from "vitest"; import { show } from "./a"; ${SUITE} it.each(["secret"])("row %s", () => show());`;
    const { operations, spans } = record({ ...TYPED, "main.test.ts": suite }, ["node_modules/vitest/vitest.mjs", "run", `--pool=${pool}`]);
    assert.deepEqual(operations.map(calls), ["shop > shows", "each"].map((name) => [`${name} > show`, "show > price x2", "show > line"]));
    assert.deepEqual(column(spans, "code.line.number"), ["2", "3", "5"]);
  });
}

test("c8 finds the same gaps", () => {
  const files = {
    "a/index.js": `exports.sign = async (x) => {\n  if (await x > 0) {\n    return 1;\n  }\n  return -1;\n};\nexports.twice = (x) => x * 2;\n`,
    "b/index.js": `exports.used = () => 1;\nexports.half = (x) => {\n  if (x) {\n    x++;\n  }\n};\n`,
    "main.js": `const a = require("./a"), b = require("./b"); require("./serve.cjs")(() => [a.sign(1), a.sign(0), a.twice(b.used()), b.half(0)]);`,
  };
  const { stdout } = record(files, ["node_modules/c8/bin/c8.js", process.execPath, "main.js"]);
  assert.match(stdout, /index.js +\|( +100 \|){4}[^]*index.js .*\| 4-5 /);
});

const POSTGRES = `{ host: "127.0.0.1", port: process.env.POSTGRES_PORT, user: "postgres", max: 1 }`;
const MARIADB = `{ host: "127.0.0.1", port: process.env.MARIADB_PORT, user: "root", connectionLimit: 1 }`;
const REDIS = `{ host: "127.0.0.1", port: Number(process.env.REDIS_PORT) }`;
const WITH_CALLBACK = `(sql) => new Promise((done, fail) => db[db.all ? "all" : "query"](sql, (error) => (error ? fail(error) : done())))`;
const PREPARED = `(sql) => (sql.startsWith("SELECT") ? db.prepare(sql).all() : db.exec(sql))`;
// Each of `values` has two values in the syntax of its database.
const DRIVERS = {
  pg: { open: `new (require("pg").Pool)(${POSTGRES})`, run: WITH_CALLBACK, values: String.raw`$x$ secret $x$, E'\'secret'` },
  mysql2: { open: `require("mysql2").createPool(${MARIADB})`, run: WITH_CALLBACK, values: String.raw`"secret", 'a\'secret'` },
  sqlite3: { open: `new (require("sqlite3").Database)(":memory:")`, run: WITH_CALLBACK },
  "better-sqlite3": { open: `require("better-sqlite3")(":memory:")`, run: PREPARED },
  "node:sqlite": { open: `new (require("node:sqlite").DatabaseSync)(":memory:")`, run: PREPARED },
};
for (const [name, { open, run, values = "'it''s secret', 1.5e-3" }] of Object.entries(DRIVERS)) {
  test(name, () => {
    const { spans } = record({
      "a/index.js": `const db = ${open}, run = ${run};
        exports.save = async () => { for (const sql of ["BEGIN", ${JSON.stringify(`SELECT ${values} -- secret`)}, "COMMIT"]) await run(sql); };
        exports.first = () => run("SELECT 1"); exports.second = () => run("SELECT 2"); exports.db = db;`,
      "main.js": `const a = require("./a");
        require("./serve.cjs")(async () => { await a.save(); await Promise.all([a.first(), a.second()]); a.db.end?.(); });`,
    });
    const statements = spans.filter((span) => span.kind === 3);
    assert.deepEqual(
      statements.map((span) => `${span.parent}: ${span["db.query.text"]} in ${span["record.transaction"] ?? "none"}`),
      ["save: BEGIN in 1", "save: SELECT ?, ? in 1", "save: COMMIT in 1", "first: SELECT ? in none", "second: SELECT ? in none"],
    );
  });
}

test("a stream of rows ends with its last one", () => {
  const { spans } = record({
    "a/index.js": `const knex = (exports.knex = require("knex")({ client: "pg", connection: ${POSTGRES} }));
      exports.show = async () => { for await (const row of knex("pg_am").stream()) void row; };`,
    "main.js": `const a = require("./a"); require("./serve.cjs")(() => a.show().then(() => a.knex.destroy()));`,
  });
  const statement = spans.find((span) => span["db.query.text"]?.includes("pg_am"));
  assert.ok(statement.endTimeUnixNano <= spans[0].endTimeUnixNano);
  assert.equal(statement["record.background"], undefined);
});

test("a lazy query of Knex belongs to the function that has returned it", () => {
  const { spans } = record({
    "b/index.js": `const knex = (exports.knex = require("knex")({ client: "better-sqlite3", connection: { filename: ":memory:" }, useNullAsDefault: true }));
      exports.lazy = () => knex("sqlite_master"); exports.returned = async () => knex("sqlite_master"); exports.awaited = async () => await knex("sqlite_master");`,
    "a/index.js": `const b = require("../b"); exports.show = async () => { await b.lazy().where({ name: "secret" }); await b.returned(); await b.awaited(); };`,
    "main.js": `const a = require("./a"); require("./serve.cjs")(() => a.show().then(() => require("./b").knex.destroy()));`,
  });
  assert.deepEqual(calls(spans).slice(1), ["lazy", "returned", "awaited"].flatMap((name) => [`show > ${name}`, `${name} > SELECT`]));
  assert.ok(spans[2].endTimeUnixNano >= spans[3].endTimeUnixNano);
});

test("the tables of Sequelize and TypeORM belong to the modules of their models", () => {
  const { reports } = record({
    "a/index.js": `new (require("sequelize"))({ dialect: "sqlite" }).define("order", {});`,
    "b/index.js": `const { Entity, PrimaryColumn } = require("typeorm"); class PriceList {}
      PrimaryColumn("integer")(PriceList.prototype, "id"); Entity()(PriceList); module.exports = [PriceList];`,
    "main.js": `require("./a"); new (require("typeorm").DataSource)({ type: "better-sqlite3", database: ":memory:", entities: require("./b") }).initialize();`,
  });
  assert.deepEqual(reports("model"), [
    { table: "orders", file: "a/index.js", module: "a" },
    { table: "price_list", file: "b/index.js", module: "b" },
  ]);
});

test("findOrCreate of Sequelize inserts into its table", () => {
  const { spans } = record({
    "a/index.js": `const db = (exports.db = new (require("sequelize"))(\`postgres://postgres@127.0.0.1:\${process.env.POSTGRES_PORT}/postgres\`, { logging: false }));
      const Member = db.define("member", { name: require("sequelize").TEXT });
      exports.register = () => Member.findOrCreate({ where: { name: "secret" } });`,
    "main.js": `const a = require("./a"); a.db.sync({ force: true }).then(() => require("./serve.cjs")(() => a.register().then(() => a.db.close())));`,
  });
  assert.equal(column(spans, "db.query.text").filter((text) => text?.startsWith('INSERT INTO "members"')).length, 1);
});

test("only the methods of a model are marked as such", () => {
  const { spans } = record({
    "a/index.js": `const Sequelize = require("sequelize");
      class Order extends Sequelize.Model { title() {} }
      class Mailer { send() {} }
      Order.init({ total: { type: Sequelize.INTEGER, get() { return 1; } } }, { sequelize: new Sequelize({ dialect: "sqlite" }), modelName: "order" });
      module.exports = [new Order(), new Mailer()];`,
    "main.js": `const [order, mailer] = require("./a"); require("./serve.cjs")(() => [order.title(), order.total, mailer.send()]);`,
  });
  assert.deepEqual(column(spans, "record.model_method"), [true, true, undefined]);
});

test("a long statement is stored once and whole", () => {
  const text = (value) => `SELECT ${"name, ".repeat(400)}(SELECT ${value} FROM sqlite_schema) FROM sqlite_master`;
  const { spans, reports } = record({
    "a/index.js": `const db = require("better-sqlite3")(":memory:");
      exports.read = () => ["${text("'secret'")}", "${text(2)}"].map((sql) => db.prepare(sql).all());`,
    "main.js": `require("./serve.cjs")(require("./a").read);`,
  });
  const id = spans[2]["record.statement"];
  assert.deepEqual(reports("statement"), [{ id, system: "sqlite", text: text("?") }]);
  assert.equal(spans[3]["record.statement"], id);
});

test("the callbacks of Bluebird keep their module", () => {
  for (const library of ['require("bluebird")', 'require("bluebird").getNewLibraryCopy()']) {
    const module = (name) => `exports.${name} = (Bluebird, db) => Bluebird.resolve("SELECT 1").then(db.exec.bind(db));`;
    const { spans } = record({
      "a/index.js": module("order"),
      "b/index.js": module("reserve"),
      "main.js": `const a = require("./a"), b = require("./b"), args = [${library}, require("better-sqlite3")(":memory:")];
        require("./serve.cjs")(() => Promise.all([a.order(...args), b.reserve(...args)]));`,
    });
    assert.deepEqual(calls(spans).slice(2), ["order > SELECT", "reserve > SELECT"]);
  }
});

test("a connection of ioredis is not understood", () => {
  const { spans } = record({
    "a/index.js": `exports.find = async (redis) => { await redis.get("secret"); await redis.get("secret"); };`,
    "main.js": `const a = require("./a"), redis = new (require("ioredis"))(${REDIS});
      redis.on("ready", () => require("./serve.cjs")(() => a.find(redis).then(() => redis.disconnect())));`,
  });
  assert.deepEqual(calls(spans), ["GET / > find", "find > write"]);
  assert.deepEqual([spans[2]["record.unknown_protocol"], spans[2]["server.port"]], ["ioredis", process.env.REDIS_PORT]);
});

test("BullMQ", () => {
  const { operations } = record({
    ...PRICE,
    "a/index.js": `${THREE_PRICES} exports.NAME = "welcome"; exports.send = async (job) => prices(job.data);`,
    "main.js": `const { Queue, Worker } = require("bullmq"), a = require("./a"), options = { connection: ${REDIS} };
      new Queue("mail", options).addBulk([{ name: a.NAME, data: "secret" }, { name: "secret", data: "secret-error" }]);
      new Worker("mail", a.send, options).on("failed", () => process.exit());`,
  });
  assert.deepEqual(operations.map(calls), [["job mail welcome > send view", "send > price x3"], ["job mail > send view", "send > price"]]);
  assert.deepEqual(operations.map(([root]) => root.status?.code), [undefined, 2]);
});
