//! Tells names from values where no framework does: a word may be stored only if the program's source has it.
"use strict";
const { readFileSync } = require("node:fs");

const SEGMENT = /(?<=\/)[A-Za-z][\w.-]*/g;
const QUOTED = /(?<=["'`])[A-Za-z][\w.: -]{0,60}(?=["'`])/g;

const noted = new Set();
/** @type {string[]} */
const unread = [];
const segments = new Set([""]);
const quoted = new Set();

/** @param {string} file */
function noteSource(file) {
  if (!noted.has(file)) unread.push(file);
  noted.add(file);
}

// Most programs have routes, and never need this.
function readSources() {
  for (const file of unread.splice(0)) {
    try {
      const text = readFileSync(file, "utf8");
      for (const word of text.match(SEGMENT) ?? []) segments.add(word);
      for (const word of text.match(QUOTED) ?? []) quoted.add(word);
    } catch {
      // Its words count as values.
    }
  }
}

/** @param {string} url */
function pathWithoutValues(url) {
  readSources();
  const parts = url.split("?")[0].split("/");
  return parts.map((part) => (segments.has(part) ? part : "…")).join("/");
}

/** @param {string} word */
function isLiteral(word) {
  readSources();
  return quoted.has(word);
}

module.exports = { noteSource, pathWithoutValues, isLiteral };
