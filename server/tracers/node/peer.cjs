//! The other end of measured and rehearsed calls: a server on loopback that decodes JSON and forgets it.
//! The arguments are `NAME=FILE` for the libraries of the program. It prints its port and its name, and ends with its input.
"use strict";
const http = require("node:http");
const { json } = require("node:stream/consumers");
const { VALUES_HEADER, libraryFiles } = require("./remote.cjs");

const MAX_BODY_BYTES = 1 << 29;
const IDLE_MS = 3_600_000;
const files = libraryFiles(process.argv.slice(2));

/** @param {any} request @param {any} body */
function receive(request, body = request.body) {
  const header = request.headers[VALUES_HEADER];
  return { values: (header ? JSON.parse(Buffer.from(header, "base64").toString()) : body)?.length ?? 0 };
}

const read = async (/** @type {http.IncomingMessage} */ request) => request.method === "POST" && json(request).catch(() => {});

/** @returns {Promise<[string, http.RequestListener]>} */
async function choose() {
  if (files.fastify) {
    const application = require(files.fastify)({ bodyLimit: MAX_BODY_BYTES, onProtoPoisoning: "ignore", onConstructorPoisoning: "ignore" });
    await application.all("/", async (/** @type {any} */ request) => receive(request)).ready();
    return ["Fastify", application.routing];
  }

  // Before 4.16, `json` is a getter that throws.
  const parser = files.express && Object.getOwnPropertyDescriptor(require(files.express), "json")?.value;
  if (parser) {
    const call = (/** @type {any} */ request, /** @type {any} */ response) => response.json(receive(request));
    return ["Express", require(files.express)().use(parser({ limit: MAX_BODY_BYTES })).all("/", call)];
  }

  if (files.koa) {
    const call = async (/** @type {any} */ state) => (state.body = receive(state.req, await read(state.req)));
    return ["Koa", new (require(files.koa))().use(call).callback()];
  }
  return ["node:http", async (request, response) => response.end(JSON.stringify(receive(request, await read(request))))];
}

choose().then(([name, listener]) => {
  const server = http.createServer({ keepAliveTimeout: IDLE_MS }, listener).listen(0, "127.0.0.1", () => {
    const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
    console.log(JSON.stringify({ port, name }));
  });
  process.stdin.on("end", () => process.exit()).resume();
});
