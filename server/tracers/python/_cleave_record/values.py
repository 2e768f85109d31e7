"""`Copy`: a value as plain lists, dictionaries and scalars, made without running code of the program."""

from __future__ import annotations

from typing import Any

from .sizes import SCALAR_SIZES, classify, filled_slots

PLAIN = frozenset((str, int, float, bool, type(None)))
DEPTH_MAX = 32
CONTAINERS_MAX = 1_000_000
# The fields of a session or a request lead to all of the program. A query set with its rows needs two levels.
ENTITY_DEPTH_MAX = 2
# Private fields with the loaded rows of a query set of Django, and the columns of a row of SQLAlchemy.
LOADED = ("_result_cache", "_data")


class Copy:
    def __init__(self) -> None:
        # True if something was not serializable, so that only its loaded fields are in the copy.
        self.is_partial = False
        self.budget = CONTAINERS_MAX
        self.path: list[int] = []
        self.entity_depth = 0

    def of(self, value: Any) -> Any:
        cls: Any = type(value)
        if cls in PLAIN:
            return value
        # Most of a large value is flat rows, which can be encoded as they are.
        if cls is dict and PLAIN.issuperset(map(type, value.values())) and PLAIN.issuperset(map(type, value)):
            return value

        form, reader = classify(cls)
        if form == "scalar":
            return scalar(value, reader)
        if form == "text":
            return str.__str__(value) if reader is str else reader.hex(value)[: reader.__len__(value) * 4 // 3]
        if (cls.__module__, cls.__name__) == ("sqlite3", "Row"):
            return self.of(dict(value))

        self.budget -= 1
        if form == "opaque" or id(value) in self.path or len(self.path) > DEPTH_MAX or self.budget < 0:
            self.is_partial = True
            return None

        self.path.append(id(value))
        copy = self.items(value, reader) if form == "items" else self.fields(value, form, reader)
        self.path.pop()
        return copy

    def items(self, value: Any, base: Any) -> Any:
        if base is not dict:
            return [self.of(item) for item in list(base.__iter__(value))]
        pairs = list(dict.items(value))
        return {key if type(key) in PLAIN else str(self.of(key)): self.of(item) for key, item in pairs}

    def fields(self, value: object, form: str, reader: Any) -> Any:
        fields = filled_slots(value, reader) if form == "slots" else dict.copy(reader.__get__(value))
        if form != "entity" and not self.entity_depth and "_sa_instance_state" not in fields:
            return self.items(fields, dict)

        self.is_partial = True
        if self.entity_depth >= ENTITY_DEPTH_MAX:
            return None
        self.entity_depth += 1
        copy = {name: self.of(field) for name, field in fields.items() if name[:1] != "_" or name in LOADED}
        self.entity_depth -= 1
        return copy


def scalar(value: Any, size: int) -> object:
    """The text of a subclass, or that of a date in a time zone, may be code of the program."""
    if issubclass(type(value), (int, float)):
        return int.__int__(value) if issubclass(type(value), int) else float.__float__(value)
    package = type(value).__module__.partition(".")[0]
    if package in SCALAR_SIZES:
        return str(value.replace(tzinfo=None) if getattr(value, "tzinfo", None) is not None else value)
    return "?" * size
