//! The text of a statement without its values. A long one is reported once, and its spans refer to it.
"use strict";
const { createHash } = require("node:crypto");
const { attribute } = require("./output.cjs");
const { log, logOnce, settings } = require("./project.cjs");

const COMMON = String.raw`--.*|/\*[^]*?\*/|(?<![\w$?])\d(?:e[+-]|[\w.])*`;
const escaped = (/** @type {string} */ quote) => String.raw`${quote}(?:[^${quote}\\]|\\[^]|${quote}${quote})*${quote}?`;
// The first group is a quoted name, which stays.
const STANDARD = new RegExp(String.raw`("[^"]*"|\x60.*?\x60)|\bE${escaped("'")}|'(?:[^']|'')*'?|(\$(?!\d)\w*\$)[^]*?\2|${COMMON}`, "gi");
const MYSQL = new RegExp(String.raw`(\x60.*?\x60)|${escaped("'")}|${escaped('"')}|#.*|${COMMON}`, "gi");
const SQLITE_TOKEN = /"[^"]*"?|`[^`]*`|\w+|\S/g;
// What follows these in SQLite is a name, and never a text.
const BEFORE_NAME = new Set([".", "AS", "JOIN", "WITH", "RECURSIVE", "TABLE", "EXISTS"]);
// The words that begin a clause of names, and what stands before them then.
const BEFORE_CLAUSE = new Map([
  ["INTO", ["INSERT", "REPLACE", "IGNORE", "ABORT", "FAIL", "ROLLBACK"]],
  ["UPDATE", ["", ";", ")"]],
]);
const OTHER_CLAUSES = new Set(["SELECT", "VALUES", "WHERE", "BY", "LIMIT", "RETURNING", "WITH", ";"]);
// For `findOrCreate` in Postgres, Sequelize puts its INSERT into a temporary function, whose body would count as a value.
const IN_FUNCTION = /^CREATE OR REPLACE FUNCTION pg_temp\.[^$]*\$\w+\$ BEGIN (INSERT [^]*) INTO response; EXCEPTION /;
const TABLES = /\b(?:from|join|into|update|using)[\s(]+((?:[\w."`]+(?:\s+as)?(?:\s+[\w"`]+)?\s*,\s*)*[\w."`]+)/g;

// In characters: a text in a span, the beginning that stands for a longer one, and a text whose result is cached.
const MAX_INLINE = 2000;
const BEGINNING = 200;
const MAX_CACHED_TEXT = 32_000;
// One long text, and all of a process.
const MAX_TEXT = 1_000_000;
const MAX_REPORTED = 32_000_000;
const MAX_CACHED = 500;

const OWNERS = new Map(Object.entries(settings.rehearsal?.owners ?? {}));
/** @type {Map<string, ReturnType<typeof read>>} */
const described = new Map();
const reported = new Set();
let reportedCharacters = 0;

// Returns the id of a long statement.
/** @param {string} system @param {string} text */
function report(system, text) {
  const id = createHash("sha256").update(`${system} ${text}`).digest("hex").slice(0, 16);
  if (reported.has(id) || settings.rehearsal) return id;

  if (text.length > MAX_TEXT || reportedCharacters + text.length > MAX_REPORTED) {
    logOnce({ warning: "Some SQL statements are too long to be stored, so their tables may be missing." });
  } else {
    reported.add(id);
    reportedCharacters += text.length;
    log({ statement: { id, system, text } });
  }
  return id;
}

// Returns the modules whose tables a statement names.
/** @param {string} text */
function ownersIn(text) {
  const names = [...text.toLowerCase().matchAll(TABLES)].flatMap(([, list]) => list.split(","));
  const tables = names.map((name) => name.trim().split(/\s/)[0].replace(/^.*\.|["`]/g, ""));
  return [...new Set(tables.flatMap((table) => OWNERS.get(table) ?? []))];
}

// Returns the tokens that stand where SQLite takes no text. Elsewhere, a word in double quotes can be one.
/** @param {string[]} tokens */
function certainNames(tokens) {
  const names = new Set();
  // The clauses around each open parenthesis.
  const outer = [];
  let clause = "";
  for (const [at, token] of tokens.entries()) {
    const before = tokens[at - 1] ?? "";
    const beginsItem = before === "JOIN" || (["FROM", "SET"].includes(clause) && [clause, ",", "("].includes(before));
    if (beginsItem || BEFORE_CLAUSE.has(clause) || BEFORE_NAME.has(before) || tokens[at + 1] === ".") names.add(token);

    if (token === "(") {
      outer.push(clause);
      if (clause !== "INTO" && !(clause === "FROM" && beginsItem)) clause = "";
    } else if (token === ")") {
      clause = outer.pop() ?? "";
    } else if (OTHER_CLAUSES.has(token) || (before === "DISTINCT" && token === "FROM")) {
      clause = "";
    } else if (["FROM", "SET"].includes(token) || BEFORE_CLAUSE.get(token)?.includes(before)) {
      clause = token;
    }
  }
  return names;
}

/** @param {string} text */
function withoutQuotedValues(text) {
  const names = certainNames(text.toUpperCase().match(SQLITE_TOKEN) ?? []);
  return text.replace(SQLITE_TOKEN, (word) => (word[0] !== '"' || names.has(word.toUpperCase()) ? word : "?"));
}

// A text that is cut off inside of a value might show it, so long ones are scrubbed whole.
/** @param {string} system @param {string} sql */
function read(system, sql) {
  const scrubbed = (IN_FUNCTION.exec(sql)?.[1] ?? sql)
    .replace(system === "mysql" ? MYSQL : STANDARD, (match, name) => name ?? (/^[-/#]/.test(match) ? " " : "?"))
    .trim();
  const text = system === "sqlite" && scrubbed.includes('"') ? withoutQuotedValues(scrubbed) : scrubbed;

  const id = text.length > MAX_INLINE && report(system, text);
  // A name that is cut off would look like another table.
  const shown = id ? `${text.slice(0, text.lastIndexOf(" ", BEGINNING) + 1)}?…` : text;
  return {
    system,
    name: /\w+/.exec(text)?.[0].toUpperCase() ?? system,
    attributes: attribute("record.statement", id) + attribute("db.system.name", system) + attribute("db.query.text", shown),
    owners: OWNERS.size ? ownersIn(text) : [],
    beginsTransaction: /^(BEGIN|START TRANSACTION)/i.test(text),
    endsTransaction: /^(COMMIT|END|ROLLBACK(?!.* TO ))/i.test(text),
  };
}

/** @param {string} system @param {string} sql */
function describe(system, sql) {
  const known = described.get(sql);
  if (known?.system === system) return known;

  const statement = read(system, sql);
  if (described.size > MAX_CACHED) described.clear();
  if (sql.length <= MAX_CACHED_TEXT) described.set(sql, statement);
  return statement;
}

module.exports = { describe };
