"""The text of a statement without its values. A long one is reported once, and its spans refer to it."""

from __future__ import annotations

import re
from functools import lru_cache
from hashlib import sha256
from typing import NamedTuple

from .output import attributes, log, log_once, quote
from .rehearsal import PLAN, owners_in

# In characters: a text in a span, the beginning that stands for a longer one, and a text whose result is cached.
INLINE_MAX = 2000
BEGINNING = 200
CACHED_MAX = 32_000
# One long text, and all of a process.
TEXT_MAX = 1_000_000
REPORTED_MAX = 32_000_000
TOO_LONG = "Some SQL statements are too long to be stored, so their tables may be missing."

# Each pattern also matches a text that is cut off.
ESCAPED = r"'(?:[^'\\]|\\.?|'')*'?"
COMMON = r"--[^\n]*|/\*.*?(?:\*/|\Z)|%s|%\(\w+\)s|(?<![\w$])\$?\.?\d(?:[eE][-+]|[\w.])*"
STANDARD = rf"""("[^"]*")|\b[eE]{ESCAPED}|'(?:[^']|'')*'?|(?<!\w)\$((?!\d)\w*)\$.*?(?:\$\2\$|\Z)|{COMMON}"""
MYSQL = rf"""(`[^`]*`)|{ESCAPED}|"(?:[^"\\]|\\.?|"")*"?|#[^\n]*|{COMMON}"""

SQLITE_TOKEN = re.compile(r'"[^"]*"?|`[^`]*`|\w+|\S')
# What follows these in SQLite is a name, and never a text.
BEFORE_NAME = {".", "AS", "JOIN", "WITH", "RECURSIVE", "TABLE", "EXISTS"}
# The words that begin a clause of names, and what stands before them then.
BEFORE_CLAUSE = {
    "INTO": {"INSERT", "REPLACE", "IGNORE", "ABORT", "FAIL", "ROLLBACK"},
    "UPDATE": {"", ";", ")"},
}
OTHER_CLAUSES = {"SELECT", "VALUES", "WHERE", "BY", "LIMIT", "RETURNING", "WITH", ";"}


class Description(NamedTuple):
    name: str
    attributes: str
    # In a rehearsal, the modules whose tables it uses.
    owners: frozenset[str]


reported: set[str] = set()
reported_characters = 0


def certain_names(tokens: list[str]) -> set[str]:
    """Return the tokens that stand where SQLite takes no text. Elsewhere, a word in double quotes can be one."""
    names = set()
    # The clause at each depth of parentheses.
    clauses = [""]
    padded = ["", *tokens, ""]
    for at in range(len(tokens)):
        before, token, after = padded[at : at + 3]
        clause = clauses[-1]
        begins_item = before == "JOIN" or (clause in ("FROM", "SET") and before in (clause, ",", "("))
        if begins_item or clause in BEFORE_CLAUSE or before in BEFORE_NAME or after == ".":
            names.add(token)

        if token == "(":
            clauses.append(clause if clause == "INTO" or (clause == "FROM" and begins_item) else "")
        elif token == ")" and len(clauses) > 1:
            clauses.pop()
        elif token in OTHER_CLAUSES or (before, token) == ("DISTINCT", "FROM"):
            clauses[-1] = ""
        elif token in ("FROM", "SET") or before in BEFORE_CLAUSE.get(token, ()):
            clauses[-1] = token
    return names


def without_values(system: str, text: str) -> str:
    def replace(match: re.Match[str]) -> str:
        return match[1] or (" " if match[0][0] in "-/#" else "?")

    text = re.sub(MYSQL if system == "mysql" else STANDARD, replace, text, flags=re.DOTALL).strip()
    if system == "sqlite" and '"' in text:
        names = certain_names([token.upper() for token in SQLITE_TOKEN.findall(text)])
        text = SQLITE_TOKEN.sub(lambda word: word[0] if word[0][0] != '"' or word[0].upper() in names else "?", text)
    return text


def report(system: str, text: str) -> str:
    """Return the id of a long statement."""
    global reported_characters
    key = sha256(f"{system} {text}".encode(errors="replace")).hexdigest()[:16]
    if key in reported:
        return key

    if reported_characters + len(text) > REPORTED_MAX:
        log_once(warning=TOO_LONG)
    else:
        reported.add(key)
        reported_characters += len(text)
        log(statement={"id": key, "system": system, "text": text})
    return key


@lru_cache(maxsize=512)
def describe_cached(system: str, text: str) -> Description:
    if len(text) > TEXT_MAX:
        log_once(warning=TOO_LONG)
    text = without_values(system, text[:TEXT_MAX])
    verb = text.split(None, 1)[0].upper() if text else "SQL"
    if PLAN:
        return Description(quote(verb), "", owners_in(text))

    key = report(system, text) if len(text) > INLINE_MAX else None
    # A name that is cut off would look like another table.
    shown = f"{text[:BEGINNING].rpartition(' ')[0]} ?…" if key else text
    facts = attributes({"record.statement": key, "db.system.name": system, "db.query.text": shown})
    return Description(quote(verb), facts, frozenset())


def describe(system: str, text: str) -> Description:
    return (describe_cached if len(text) <= CACHED_MAX else describe_cached.__wrapped__)(system, text)
