//! Spans for SQL statements and outgoing HTTP.
"use strict";
const { subscribe } = require("node:diagnostics_channel");
const { Agent } = require("node:http");
const { attribute } = require("./output.cjs");
const { guarded, intercept, settings } = require("./project.cjs");
const { bound, untilDone } = require("./promises.cjs");
const { Kind, context, parentOfClient } = require("./spans.cjs");
const { describe } = require("./sql.cjs");
const rehearsal = settings.rehearsal && require("./rehearsal.cjs");

let transactions = 0;

/** @param {import("./spans.cjs").Span} parent @param {string} system @param {unknown} connection @param {string} sql */
function beginStatement(parent, system, connection, sql) {
  const statement = describe(system, sql);
  const open = parent.operation.transactions;
  if (statement.beginsTransaction) open.set(connection, ++transactions);
  const transaction = attribute("record.transaction", open.get(connection));
  if (statement.endsTransaction) open.delete(connection);

  const span = parent.client(statement.name, statement.attributes + transaction + (parent.definition?.location ?? ""));
  return span && { span, owners: statement.owners };
}

// A cursor or a stream of pg would get its rows in the context in which the pool has opened the connection.
// It never calls the callback of its query if it succeeds.
/** @param {any} cursor @param {() => void} end */
function bindCursor(cursor, end) {
  const last = ["handleCommandComplete", "handleReadyForQuery", "handleError"];
  for (const key of ["handleDataRow", "handlePortalSuspended", ...last]) {
    if (typeof cursor[key] === "function") cursor[key] = bound(cursor[key], last.includes(key) ? end : undefined);
  }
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
      const statement = parent.operation.untimed(() => {
        const sql = textKey ? self[textKey] : (query?.text ?? query?.cursor?.text ?? query?.sql ?? query);
        // A statement of SQLite does not tell its connection.
        return typeof sql === "string" && beginStatement(parent, system, system === "sqlite" || self, sql);
      });
      if (!statement) return call();

      const { span, owners } = statement;
      const end = () => span.end();
      const trips = (rehearsal && guarded(() => rehearsal.tripsOfStatement(parent, owners))) ?? [];
      if (system === "postgresql" && query.submit) guarded(() => bindCursor(query, end));
      // The pools of MySQL pass a query that holds its callback.
      const holder = ["_callback", "onResult"].find((name) => system === "mysql" && query[name]);
      if (holder) query[holder] = bound(query[holder], end);
      const run = holder ? call : () => untilDone(args, system === "sqlite" ? () => context.run(span, call) : call, end);
      if (!rehearsal || !trips.length) return run();

      // SQLite calls back for each row, in an order that a wait would change.
      const callback = system === "sqlite" ? -1 : args.findLastIndex((value) => typeof value === "function");
      return holder ? rehearsal.withTrips(trips, run, query, holder) : rehearsal.withTrips(trips, run, args, callback);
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
