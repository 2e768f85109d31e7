//! Makes an operation of each request to a server of `node:http`.
"use strict";
const { EventEmitter } = require("node:events");
const http = require("node:http");
const https = require("node:https");
const { followNodeSqlite } = require("./clients.cjs");
const { pathWithoutValues } = require("./literals.cjs");
const { Operation } = require("./operations.cjs");
const { attribute } = require("./output.cjs");
const { guarded, intercept } = require("./project.cjs");
const { context, current } = require("./spans.cjs");

// By the object of the request and by that of its response.
/** @type {WeakMap<object, Request>} */
const requests = new WeakMap();

class Request extends Operation {
  // Set by the framework.
  /** @type {string | undefined} */
  route;
  // The pattern of each path at which the request has entered a router of Express.
  /** @type {Map<string, string> | undefined} */
  prefixes;
  // The span that reads the body.
  reader = this.root;

  /** @param {http.IncomingMessage} request @param {http.ServerResponse} response */
  constructor(request, response) {
    super("request", "");
    followNodeSqlite();
    this.method = String(request.method);
    this.url = String(request.url);
    requests.set(request, this).set(response, this);

    request.on("newListener", (event) => {
      const span = event === "end" && current();
      if (span && span.operation === this) this.reader = span;
    });
    const answer = () => this.answerWith(response.statusCode);
    const end = () => {
      response.off("close", end);
      answer();
      this.closeWhenIdle();
    };
    response.on("prefinish", answer).on("finish", end).on("close", end);
  }

  /** @param {number} status */
  answerWith(status) {
    if (this.isAnswered) return;
    this.answer();
    this.hasFailed = status >= 500;
    this.hasNoRoute = !this.route && (status === 404 || status === 405);
  }

  keepOrDrop() {
    this.root.name = `${this.method} ${this.route ?? pathWithoutValues(this.url)}`;
    this.root.attributes = attribute("http.request.method", this.method) + attribute("http.route", this.route);
    super.keepOrDrop();
  }
}

function install() {
  for (const { Server } of [http, https]) {
    intercept(Server.prototype, "emit", (emit, server, args) => {
      const root = args[0] === "request" && guarded(() => new Request(args[1], args[2]).root);
      return root ? context.run(root, Reflect.apply, emit, server, args) : emit.apply(server, args);
    });
  }

  // Their events come from the connection, which has no context, or that of an earlier request.
  /** @this {EventEmitter} @param {[string, ...unknown[]]} args */
  function emit(...args) {
    const request = args[0] !== "newListener" && this.listenerCount(args[0]) > 0 && requests.get(this);
    if (!request || context.getStore()?.operation === request) return EventEmitter.prototype.emit.apply(this, args);

    const span = this instanceof http.IncomingMessage ? request.reader : request.root;
    return context.run(span, Reflect.apply, EventEmitter.prototype.emit, this, args);
  }
  for (const { prototype } of [http.IncomingMessage, http.ServerResponse]) {
    Object.defineProperty(prototype, "emit", { value: emit, writable: true, configurable: true });
  }
}

module.exports = { Request, requests, install };
