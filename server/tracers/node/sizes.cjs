//! Estimates a value's size as JSON from samples, and runs no code of the program.
"use strict";
const { types } = require("node:util");

const SCALAR = /^(Date|Decimal|Big|BigNumber|ObjectI[dD]|UUID|URL|Moment|DateTime|RegExp)$/;
const MAX_VALUES = 400;
// A string costs like any other value up to this length. The rest is only copied.
const SHORT_STRING = 16;
// The fields of a service or an ORM lead to all of the program.
const MAX_ENTITY_BYTES = 2000;

// A property's value, unless it has a getter.
/** @param {object} holder @param {PropertyKey} key */
const own = (holder, key) => Object.getOwnPropertyDescriptor(holder, key)?.value;

// Also true for the objects of another realm, such as a test of jest.
/** @param {object | null} prototype */
const isBase = (prototype) => !prototype || !Object.getPrototypeOf(prototype);

// Instances of a class without methods are only their fields.
/** @param {object} prototype @returns {boolean} */
const hasMethods = (prototype) =>
  !isBase(prototype) && (Reflect.ownKeys(prototype).length > 1 || hasMethods(Object.getPrototypeOf(prototype)));

class Estimate {
  budget = MAX_VALUES;
  // The type of the first value that cannot be sent as data.
  notData = "";
  textBytes = 0;

  /** @param {any} value @returns {number} */
  size(value, depth = 0) {
    this.budget--;
    if (typeof value === "string") return this.text(value.length) + 2;
    if (typeof value === "number" || typeof value === "bigint") return String(value).length;
    if (typeof value === "function") return this.refuse("function");
    if (typeof value !== "object" || !value || depth > 8) return 4;
    if (types.isProxy(value)) return this.refuse("Proxy");
    if (ArrayBuffer.isView(value)) return this.text((value.byteLength * 4) / 3);
    const inner = (/** @type {unknown} */ item) => this.size(item, depth + 1);
    if (Array.isArray(value)) return this.sample(value.length, 4, (index) => inner(own(value, index)));
    if (types.isMap(value) || types.isSet(value)) {
      const { prototype } = types.isMap(value) ? Map : Set;
      const items = prototype[Symbol.iterator].call(value);
      return this.sample(Reflect.get(prototype, "size", value), 4, () => inner(items.next().value));
    }
    let keys = Object.keys(value);
    let limit = Infinity;
    const prototype = Object.getPrototypeOf(value);
    if (hasMethods(prototype)) {
      // Express puts an object without a constructor before the class of a request.
      let owner = prototype;
      while (owner && !own(owner, "constructor")) owner = Object.getPrototypeOf(owner);
      const name = types.isGeneratorObject(value) ? "Generator" : own(own(owner ?? {}, "constructor") ?? {}, "name");
      if (SCALAR.test(name)) return 26;
      this.refuse(typeof name === "string" && name ? name : "object");
      // An entity would be sent as its public fields. Streams and connections have no such form.
      keys = "_events" in value ? [] : keys.filter((key) => !key.startsWith("_"));
      limit = MAX_ENTITY_BYTES;
    }
    const field = (/** @type {number} */ index) => keys[index].length + 3 + inner(own(value, keys[index]));
    return Math.min(limit, this.sample(keys.length, 32, field));
  }

  /** @param {number} length @param {number} limit @param {(index: number) => number} sizeAt */
  sample(length, limit, sizeAt) {
    const count = Math.min(length, limit);
    const textBefore = this.textBytes;
    let bytes = 0;
    let taken = 0;
    while (taken < count && this.budget > 0) bytes += sizeAt(Math.floor((taken++ * length) / count)) + 1;
    if (!taken) return 2;

    this.textBytes = textBefore + ((this.textBytes - textBefore) * length) / taken;
    return 1 + (bytes * length) / taken;
  }

  /** @param {number} bytes */
  text(bytes) {
    if (bytes > SHORT_STRING) this.textBytes += bytes - SHORT_STRING;
    return bytes;
  }

  /** @param {string} type */
  refuse(type) {
    this.notData ||= type;
    return 0;
  }
}

module.exports = { Estimate, hasMethods, own };
