//! A shop for `cargo xtask bench record`. It prints its port, and exits at the end of its input.
"use strict";
const express = require("express");
const catalog = require("./catalog/index.cjs");
const orders = require("./orders/index.cjs");

const app = express();
app.get("/carts/:number", orders.cart);
app.get("/usage", (_, response) => {
  const { userCPUTime, systemCPUTime, maxRSS } = process.resourceUsage();
  response.json({ cpu_us: userCPUTime + systemCPUTime, memory_kb: maxRSS });
});

catalog.fill().then(() => {
  const server = app.listen(0, "127.0.0.1", () => console.log(server.address().port));
});
process.stdin.resume().on("end", () => process.exit());
