//! Spans for SQL statements and outgoing HTTP.
"use strict";
const { subscribe } = require("node:diagnostics_channel");
const { Agent } = require("node:http");
const { attribute } = require("./output.cjs");
const { guarded, intercept } = require("./project.cjs");
const { bound, untilDone } = require("./promises.cjs");
const { Kind, context, parentOfClient } = require("./spans.cjs");

const COMMON = String.raw`--.*|/\*[^]*?\*/|(?<![\w$?])\d(?:e[+-]|[\w.])*`;
const escaped = (/** @type {string} */ quote) => String.raw`${quote}(?:[^${quote}\\]|\\[^]|${quote}${quote})*${quote}?`;
// The first group is a quoted name, which stays.
const STANDARD = new RegExp(String.raw`("[^"]*"|\x60.*?\x60)|\bE${escaped("'")}|'(?:[^']|'')*'?|(\$(?!\d)\w*\$)[^]*?\2|${COMMON}`, "gi");
const MYSQL = new RegExp(String.raw`(\x60.*?\x60)|${escaped("'")}|${escaped('"')}|#.*|${COMMON}`, "gi");
// Where a value stands, SQLite takes a name in double quotes for a text.
const SQLITE_VALUES = /(?:[=<>]|\bLIKE)\s*"[^"]*"(?!\.)|\b(?:VALUES|IN)\s*(?:\((?!\s*SELECT)(?:"[^"]*"|[^()"])*\)[\s,]*)+/gi;
const MAX_TEXT = 2000;
const MAX_CACHED = 500;
/** @type {Map<string, ReturnType<typeof describe>>} */
const described = new Map();
let transactions = 0;

// A text that is cut off inside of a value might show it, so long ones are scrubbed whole.
/** @param {string} system @param {string} sql */
function describe(system, sql) {
  const text = sql
    .replace(system === "mysql" ? MYSQL : STANDARD, (match, name) => name ?? (/^[-/#]/.test(match) ? " " : "?"))
    .replace(SQLITE_VALUES, (values) => (system === "sqlite" ? values.replace(/"[^"]*"/g, "?") : values))
    .trim()
    // The tables follow the long list of columns.
    .replace(/^SELECT\s[^]*?\sFROM\s/i, (start) => (sql.length > MAX_TEXT ? "SELECT * FROM " : start))
    .slice(0, MAX_TEXT);

  return {
    system,
    name: /\w+/.exec(text)?.[0].toUpperCase() ?? system,
    attributes: attribute("db.system.name", system) + attribute("db.query.text", text),
    beginsTransaction: /^(BEGIN|START TRANSACTION)/i.test(text),
    endsTransaction: /^(COMMIT|END|ROLLBACK(?!.* TO ))/i.test(text),
  };
}

/** @param {import("./spans.cjs").Span} parent @param {string} system @param {unknown} connection @param {string} sql */
function beginStatement(parent, system, connection, sql) {
  let statement = described.get(sql);
  if (statement?.system !== system) {
    statement = describe(system, sql);
    if (described.size > MAX_CACHED) described.clear();
    if (sql.length < 4 * MAX_TEXT) described.set(sql, statement);
  }

  const open = parent.operation.transactions;
  if (statement.beginsTransaction) open.set(connection, ++transactions);
  const transaction = attribute("record.transaction", open.get(connection));
  if (statement.endsTransaction) open.delete(connection);

  return parent.client(statement.name, statement.attributes + transaction + (parent.definition?.location ?? ""));
}

// Hooks the methods of a connection, or of a prepared statement, whose text is in `textKey`.
/** @param {any} type @param {string} system @param {string[]} keys @param {string} [textKey] */
function hookStatements(type, system, keys, textKey) {
  for (const key of keys.filter((key) => Object.hasOwn(type.prototype, key))) {
    intercept(type.prototype, key, (original, self, args) => {
      const parent = parentOfClient();
      const [query] = args;
      const call = () => original.apply(self, args);
      // One method of a driver may call another.
      if (!parent || parent.kind === Kind.CLIENT) return call();
      const span = parent.operation.untimed(() => {
        const sql = textKey ? self[textKey] : (query?.text ?? query?.sql ?? query);
        // A statement of SQLite does not tell its connection.
        return typeof sql === "string" && beginStatement(parent, system, system === "sqlite" || self, sql);
      });
      if (!span) return call();
      const end = () => span.end();
      // The pools of MySQL pass a query that holds its callback.
      const holder = ["_callback", "onResult"].find((name) => system === "mysql" && query[name]);
      if (!holder) return untilDone(args, system === "sqlite" ? () => context.run(span, call) : call, end);
      query[holder] = bound(query[holder], end);
      return call();
    });
  }
}

// A pool calls a waiting caller in the context of the one that gave its connection back.
/** @param {any} Pool @param {string} key */
function hookPool(Pool, key) {
  intercept(Pool.prototype, key, (original, pool, args) => {
    if (typeof args[0] === "function") args[0] = bound(args[0]);
    return original.apply(pool, args);
  });
}

const SQLITE_METHODS = ["run", "get", "all", "each", "iterate", "exec"];
let checkedModules = 0;

// To load node:sqlite prints a warning, so this waits until the program has done it.
function followNodeSqlite() {
  const loaded = Reflect.get(process, "moduleLoadList");
  const isNew = loaded.includes("NativeModule sqlite", checkedModules);
  checkedModules = loaded.length;
  if (!isNew) return;

  const { DatabaseSync, StatementSync } = require("node:sqlite");
  hookStatements(DatabaseSync, "sqlite", SQLITE_METHODS);
  hookStatements(StatementSync, "sqlite", SQLITE_METHODS, "sourceSQL");
}

/** @param {string} method @param {string} host @param {unknown} port */
const beginCall = (method, host, port) =>
  parentOfClient()?.client(method, attribute("http.request.method", method) + attribute("server.address", host) + attribute("server.port", Number(port)));

function install() {
  intercept(Agent.prototype, "addRequest", (add, agent, args) => {
    const [request, options] = args;
    const span = beginCall(request.method, request.host, options?.port ?? 0);
    if (span) request.once("close", () => span.end());
    return add.apply(agent, args);
  });
  // `fetch` is undici.
  const calls = new WeakMap();
  subscribe("undici:request:create", (/** @type {any} */ { request }) => {
    guarded(() => {
      const { hostname, port, protocol } = new URL(request.origin);
      calls.set(request, beginCall(request.method, hostname, port || (protocol === "http:" ? 80 : 443)));
    });
  });
  for (const event of ["trailers", "error"]) {
    subscribe(`undici:request:${event}`, (/** @type {any} */ { request }) => calls.get(request)?.end());
  }
}

module.exports = { SQLITE_METHODS, hookStatements, hookPool, followNodeSqlite, install };
