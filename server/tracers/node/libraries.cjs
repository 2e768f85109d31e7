//! What to hook when a file of a known library has been loaded.
"use strict";
const { SQLITE_METHODS, hookPool, hookStatements } = require("./clients.cjs");
const { understood } = require("./connections.cjs");
const { hookBullMq, hookExpress, hookKoa } = require("./frameworks.cjs");
const { hookEntityDecorator, hookEntityMetadata, hookSequelize } = require("./models.cjs");
const { intercept, logOnce, noteLibrary } = require("./project.cjs");
const { hookJest, hookMocha } = require("./runners.cjs");

const hooked = new WeakSet();

/** @param {any} Database */
function hookBetterSqlite(Database) {
  hookStatements(Database, "sqlite", ["exec"]);
  // Only a statement leads to its class.
  intercept(Database.prototype, "prepare", (prepare, database, args) => {
    const statement = prepare.apply(database, args);
    hookPrepared(statement.constructor, "source");
    return statement;
  });
}

// Native classes outlive the realms of jest, which each load the library again.
/** @param {any} Statement @param {string} textKey */
function hookPrepared(Statement, textKey) {
  if (!hooked.has(Statement)) hookStatements(Statement, "sqlite", SQLITE_METHODS, textKey);
  hooked.add(Statement);
}

/** @param {string} library */
const warnOfLostContext = (library) =>
  logOnce({ warning: `The promises of ${library} lose their caller, so calls and tables may count for the wrong module.` });

// Bluebird runs the callbacks of all its promises in one batch. From 3.7 on, it can restore the context of each.
/** @param {any} Bluebird */
function hookBluebird(Bluebird) {
  if (!/^3\.[7-9]/.test(Bluebird.version)) return warnOfLostContext("Bluebird before 3.7");
  Bluebird.config({ asyncHooks: true });
  intercept(Bluebird, "getNewLibraryCopy", (create, self, args) => {
    const copy = create.apply(self, args);
    hookBluebird(copy);
    return copy;
  });
}

/** @param {string} file @param {{exports: any}} module */
function hook(file, module) {
  // A second version of Express is installed under a name such as `express4`.
  const name = /.*\/node_modules\/(.*)\.c?js$/.exec(file)?.[1].replace(/^express\d/, "express").replace("/base/", "/").toLowerCase();
  if (!name) return;

  const { exports } = module;
  switch (name) {
    case "express/index":
      return noteLibrary("express", file);
    case "fastify/fastify":
      return noteLibrary("fastify", file);
    case "koa/lib/application":
      return noteLibrary("koa", file);
    case "axios/index":
    case "axios/dist/node/axios":
      return noteLibrary("axios", file);
    case "express/lib/router/layer":
    case "router/lib/layer":
      return hookExpress(module);
    case "koa-compose/index":
      return hookKoa(module);
    case "bullmq/dist/cjs/classes/worker":
      return hookBullMq(exports.Worker);

    case "next/dist/server/require-hook":
      return logOnce({ bundler: "Next.js" });

    case "bluebird/js/main/bluebird":
    case "bluebird/js/release/bluebird":
      return hookBluebird(exports);
    case "q/q":
    case "when/when":
    case "rsvp/dist/rsvp":
      return warnOfLostContext(`the package ${name.split("/")[0]}`);

    case "mocha/lib/mocha":
      return hookMocha(exports.Runnable);
    case "jest-runtime/build/index":
      return hookJest(exports.default);

    case "sequelize/lib/model":
      return hookSequelize(exports);
    case "typeorm/decorator/entity/entity":
      return hookEntityDecorator(exports);
    case "typeorm/metadata/entitymetadata":
      return hookEntityMetadata(exports.EntityMetadata);

    case "pg/lib/client":
      understood.add("pg");
      return hookStatements(exports, "postgresql", ["query"]);
    case "pg-pool/index":
      return hookPool(exports, "connect");
    case "mysql/lib/connection":
    case "mysql2/lib/connection":
      understood.add(name.split("/")[0]);
      return hookStatements(exports, "mysql", ["query", "execute"]);
    case "mysql/lib/pool":
    case "mysql2/lib/pool":
      return hookPool(exports, "getConnection");
    case "sqlite3/lib/sqlite3":
      hookStatements(exports.Database, "sqlite", SQLITE_METHODS);
      return hookPrepared(exports.Statement, "sql");
    case "better-sqlite3/lib/index":
      return hookBetterSqlite(exports);
  }
}

module.exports = { hook };
