//! `Copy`: a value as plain arrays, objects and scalars, made without running code of the program.
"use strict";
const { types } = require("node:util");
const { hasMethods, own } = require("./sizes.cjs");

const MAX_DEPTH = 32;
const MAX_OBJECTS = 1_000_000;
// The fields of a service or an ORM lead to all of the program. An entity with its related ones needs two levels.
const MAX_ENTITY_DEPTH = 2;
// Where Sequelize and Mongoose keep the loaded fields.
const LOADED = ["dataValues", "_doc"];
const { getTime } = Date.prototype;

class Copy {
  // True if something was not serializable, so that only its loaded fields are in the copy.
  isPartial = false;
  budget = MAX_OBJECTS;
  /** @type {object[]} */
  path = [];

  /** @param {any} value @returns {unknown} */
  of(value, entityDepth = 0) {
    if (typeof value === "bigint") return String(value);
    if (typeof value === "function") return this.omit();
    if (typeof value !== "object" || !value) return value;
    if (types.isProxy(value) || this.path.includes(value) || this.path.length > MAX_DEPTH || --this.budget < 0) return this.omit();

    this.path.push(value);
    const copy = this.ofObject(value, entityDepth);
    this.path.pop();
    return copy;
  }

  /** @param {any} value @param {number} entityDepth @returns {unknown} */
  ofObject(value, entityDepth) {
    if (Array.isArray(value)) return Array.from({ length: value.length }, (_, index) => this.of(own(value, index), entityDepth));
    if (!hasMethods(Object.getPrototypeOf(value))) return this.fields(value, Object.keys(value), entityDepth);

    if (types.isDate(value)) return new Date(getTime.call(value));
    if (types.isMap(value)) return this.of([...Map.prototype.entries.call(value)], entityDepth);
    if (types.isSet(value)) return this.of([...Set.prototype.values.call(value)], entityDepth);
    if (ArrayBuffer.isView(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString("base64");

    // Streams and connections have no fields to send.
    if (entityDepth >= MAX_ENTITY_DEPTH || Object.hasOwn(value, "_events")) return this.omit();
    this.isPartial = true;
    const loaded = LOADED.map((key) => own(value, key)).find(Boolean);
    if (loaded) return this.of(loaded, entityDepth + 1);
    return this.fields(value, Object.keys(value).filter((key) => !key.startsWith("_")), entityDepth + 1);
  }

  /** @param {object} value @param {string[]} keys @param {number} entityDepth */
  fields(value, keys, entityDepth) {
    /** @type {Record<string, unknown>} */
    const copy = {};
    for (const key of keys) {
      const field = Object.getOwnPropertyDescriptor(value, key);
      copy[key] = field?.get ? this.omit() : this.of(field?.value, entityDepth);
    }
    return copy;
  }

  omit() {
    this.isPartial = true;
    return undefined;
  }
}

module.exports = { Copy };
