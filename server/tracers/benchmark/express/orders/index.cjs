//! A request makes two statements, and 22 calls between modules.
"use strict";
const catalog = require("../catalog/index.cjs");
const prices = require("../prices/index.cjs");

exports.cart = async (request, response) => {
  const books = await catalog.books(request.params.number % 80, 20);
  const offers = await catalog.books(0, 3);

  const lines = books.map(({ title, cents }) => ({ title, ...prices.price(cents) }));
  response.json({ lines, offers: offers.map(({ title }) => title) });
};
