//! A hundred books in SQLite.
"use strict";
const knex = require("knex")({ client: "better-sqlite3", connection: { filename: ":memory:" }, useNullAsDefault: true });

exports.fill = async () => {
  await knex.raw("CREATE TABLE books (id INTEGER PRIMARY KEY, title TEXT, cents INTEGER)");
  await knex("books").insert(Array.from({ length: 100 }, (_, id) => ({ id, title: `Book ${id}`, cents: 500 + id })));
};

exports.books = (first, count) => knex("books").where("id", ">=", first).limit(count);
