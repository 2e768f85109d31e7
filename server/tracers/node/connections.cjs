//! Notes who writes to a connection whose protocol has no hook, so that what is not seen does not count as absent.
"use strict";
const http2 = require("node:http2");
const { Socket } = require("node:net");
const tls = require("node:tls");
const { attribute } = require("./output.cjs");
const { guarded, intercept } = require("./project.cjs");
const { latest, parentOfClient } = require("./spans.cjs");
const { callerFiles, packageOf } = require("./stack.cjs");

/** @typedef {{address: string, port?: number, library?: string}} Connection */

const STACK_FRAMES = 20;
const NODE_HTTP = /^node:(_http_|internal\/http\/|internal\/deps\/undici)/;

// Libraries whose calls get spans of their own.
const understood = new Set(["node:http", "undici"]);
// The sockets that the program has opened.
/** @type {WeakMap<object, Connection>} */
const connections = new WeakMap();

/** @param {any[]} args Those of `connect`, in any of its forms. @returns {Connection} */
function endpoint(args) {
  const [first, second] = args.flat();
  const options = typeof first === "object" ? first : Number(first) ? { port: first, host: second } : { path: first };
  if (options.path && !options.port) return { address: String(options.path) };
  return { address: typeof options.host === "string" ? options.host : "localhost", port: Number(options.port) };
}

/** @param {string} builtIn The name for code of the program that uses no library. */
function callingLibrary(builtIn) {
  const file = callerFiles(STACK_FRAMES).find((file) => !file.startsWith("node:") || NODE_HTTP.test(file)) ?? "";
  return NODE_HTTP.test(file) ? "node:http" : (packageOf(file) ?? builtIn);
}

// Adds one span for all writes of the current one.
/** @param {Connection} connection @param {string} builtIn */
function noteWrite(connection, builtIn) {
  if (!latest()) return;
  connection.library ??= callingLibrary(builtIn);
  const parent = !understood.has(connection.library) && parentOfClient();
  if (!parent || parent.children?.has(connection)) return;

  const server = attribute("server.address", connection.address) + attribute("server.port", connection.port);
  const span = parent.client("write", server + attribute("record.unknown_protocol", connection.library));
  span?.end();
  if (span) (parent.children ??= new Map()).set(connection, span);
}

function install() {
  intercept(Socket.prototype, "connect", (connect, socket, args) => {
    const result = connect.apply(socket, args);
    guarded(() => connections.set(socket, endpoint(args)));
    return result;
  });
  // Drivers begin TLS on a socket that is connected.
  intercept(tls, "connect", (connect, self, args) => {
    const socket = connect.apply(self, args);
    const plain = connections.get(args[0]?.socket);
    if (plain) connections.set(socket, plain);
    return socket;
  });
  for (const key of ["write", "end"]) {
    intercept(Socket.prototype, key, (write, socket, args) => {
      const connection = connections.get(socket);
      if (connection && args[0] && typeof args[0] !== "function") guarded(() => noteWrite(connection, "node:net"));
      return write.apply(socket, args);
    });
  }

  // HTTP/2, which gRPC uses, writes in native code.
  intercept(http2, "connect", (connect, self, args) => {
    const session = connect.apply(self, args);
    const url = guarded(() => (typeof args[0] === "string" ? new URL(args[0]) : args[0]));
    const connection = { address: String(url?.hostname), port: Number(url?.port) || undefined };
    intercept(session, "request", (request, self, args) => {
      guarded(() => noteWrite(connection, "node:http2"));
      return request.apply(self, args);
    });
    return session;
  });
}

module.exports = { install, understood };
