// The module that is split off.
const { setTimeout: sleep } = require("node:timers/promises");
const { DataTypes, Sequelize } = require("sequelize");

// It never connects.
const Book = new Sequelize({ dialect: "postgres" }).define("book", { title: DataTypes.TEXT, cents: DataTypes.INTEGER });
const INDEX = Array.from({ length: 1500 }, (_, book) => ({ book, title: `Volume ${book}`, tags: ["new", "used"], stars: 4.5 }));
const EXCERPT = "It was the first page of a long book. ".repeat(8000);

exports.price = async (book) => ({ book, cents: 500 + book });
exports.weight = (book) => ({ book, grams: 300 + book });
// A query to another system.
exports.stock = (book) => sleep(4, { book, copies: 3 });
exports.index = async (count) => INDEX.slice(0, count);
exports.excerpt = async () => EXCERPT;
exports.newest = async (count) => INDEX.slice(0, count).map(({ book, title }) => Book.build({ id: book, title, cents: 500 }));
