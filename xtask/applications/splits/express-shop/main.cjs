// Starts one service of the shop. `measure.py` lists the variables.
const tracing = process.env.TRACE_FILE && require("../tracing.cjs");
const express = require("express");
const books = require("./catalog/books.cjs");

const application = express().use(express.json()).get("/health", (_, response) => response.json({}));
if (process.env.OTEL_SERVICE_NAME === "store") {
  tracing?.markModule(books, "catalog");
  require("./store/pages.cjs")(application);
} else {
  for (const [name, call] of Object.entries(books)) {
    application.get(`/${name}/:number`, async (request, response) => response.json(await call(Number(request.params.number))));
  }
}
application.listen(process.env.PORT, "127.0.0.1").keepAliveTimeout = 600_000;
