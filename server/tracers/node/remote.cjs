//! Calls the peer with the HTTP library that the program would take. No proxy ever gets a value.
"use strict";
const { Agent } = require("node:http");

const HEADERS = { "content-type": "application/json" };
const VALUES_HEADER = "x-values";
const MAX_HEADER_LENGTH = 2_000;

// Both are taken before the program can put a mock or a proxy in their place. A request creates the dispatcher.
const { fetch } = globalThis;
new Request("http://127.0.0.1/");
const dispatcher = [2, 1].map((version) => Reflect.get(globalThis, Symbol.for(`undici.globalDispatcher.${version}`))).find(Boolean);

/** @param {string[]} libraries Each is `NAME=FILE`. @returns {Record<string, string>} */
const libraryFiles = (libraries) => Object.fromEntries(libraries.map((library) => library.split(/=(.*)/s)));

// A body makes a call much slower. So a small lookup is a GET, as it would be in a service, with its JSON in a header.
/** @param {string} json @param {boolean} isLookup @returns {{method: string, headers: Record<string, string>, body?: string}} */
function encode(json, isLookup) {
  if (!isLookup || json.length > MAX_HEADER_LENGTH) return { method: "POST", headers: HEADERS, body: json };
  return { method: "GET", headers: { [VALUES_HEADER]: Buffer.from(json).toString("base64") } };
}

/** @param {number} port @param {string} [axiosFile] */
function connect(port, axiosFile) {
  const url = `http://127.0.0.1:${port}/`;
  const axios = axiosFile && require(axiosFile).create({ proxy: false, httpAgent: new Agent({ keepAlive: true }), maxBodyLength: Infinity });

  /** @param {string} json @param {boolean} isLookup */
  async function call(json, isLookup) {
    const { method, headers, body } = encode(json, isLookup);
    // It would parse a string once more.
    if (axios) return axios.request({ url, method, headers, data: body && Buffer.from(body) });

    // With NODE_USE_ENV_PROXY, even the first dispatcher may lead elsewhere.
    if (/Proxy/.test(dispatcher?.constructor.name)) throw Object.assign(new Error(), { code: "NODE_USE_ENV_PROXY" });
    const response = await fetch(url, { dispatcher, method, headers, body });
    if (!response.ok) throw Object.assign(new Error(), { code: `status ${response.status}` });
    return response.json();
  }
  return { name: axios ? "axios" : "fetch", call };
}

module.exports = { VALUES_HEADER, connect, libraryFiles };
