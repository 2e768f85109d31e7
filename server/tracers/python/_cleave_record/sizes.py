"""Estimates the size of a value as JSON, and whether it is data, without running code of the program."""

from __future__ import annotations

from collections import deque
from functools import lru_cache
from itertools import islice
from types import GetSetDescriptorType, MemberDescriptorType
from typing import Any

DEPTH_MAX = 5
VALUES_MAX = 150
ITEMS_MAX = 4
FIELDS_MAX = 32
NUMBER_BYTES = 4
# A string costs like any other value up to this length. The rest is only copied.
SHORT_STRING = 16

BUILT_IN: dict[type, tuple[str, Any]] = {
    **{cls: ("scalar", NUMBER_BYTES) for cls in (type(None), int, float)},
    **{cls: ("text", cls) for cls in (str, bytes, bytearray)},
    **{cls: ("items", cls) for cls in (dict, list, tuple, set, frozenset, deque)},
}
# By the package of a class, or of one of its bases.
SCALAR_SIZES = {
    "datetime": 24, "decimal": 8, "uuid": 38, "enum": 10, "fractions": 8, "pathlib": 30, "ipaddress": 15,
    "zoneinfo": 15, "pydantic_core": 30,
}  # fmt: skip
NOT_DATA = tuple(
    "django.db. django.http. django.template. django.utils.functional. sqlalchemy. peewee. tortoise. werkzeug. flask. "
    "starlette. requests. httpx. redis. sqlite3. psycopg asyncpg. pymysql. MySQLdb. _io. socket. tempfile. threading. "
    "asyncio. _asyncio. concurrent. queue. logging. http.client. functools. contextlib. unittest.mock.".split()
)


@lru_cache(maxsize=2048)
def classify(cls: type) -> tuple[str, Any]:
    """How to read the values of a class, and with what."""
    if cls.__name__ == "__proxy__":  # A text that Django translates when it is used.
        return "scalar", 20
    if issubclass(cls, type):  # The value is a class, such as the sender of a signal.
        return "opaque", None
    members: dict[str, Any] = {}
    for base in reversed(cls.__mro__):
        if base in BUILT_IN:
            return BUILT_IN[base]
        if size := SCALAR_SIZES.get(base.__module__.partition(".")[0]):
            return "scalar", size
        members.update(vars(base))
    opaque = "__call__" in members or "__next__" in members
    opaque = opaque or any(f"{base.__module__}.".startswith(NOT_DATA) for base in cls.__mro__)
    fields = members.get("__dict__")
    if type(fields) in (GetSetDescriptorType, MemberDescriptorType) and cls.__module__ != "builtins":
        return "entity" if opaque else "object", fields
    if "__slots__" in members and not opaque:
        return "slots", {name: slot for name, slot in members.items() if type(slot) is MemberDescriptorType}
    return "opaque", None


class Estimate:
    """Looks at a bounded sample of one value."""

    budget = VALUES_MAX
    text_bytes = 0
    not_data: str | None = None

    def size(self, value: Any, depth: int = 0) -> int:
        cls: Any = type(value)
        if cls is str and len(value) <= SHORT_STRING:
            return len(value) + 2
        form, reader = classify(cls)
        if form == "scalar":
            return int(reader)
        if form == "text":
            length: int = reader.__len__(value)
            self.text_bytes += max(length - SHORT_STRING, 0)
            return length + 2
        if form == "opaque":
            self.not_data = cls.__name__
            return 0
        if form == "entity":
            # It would be sent as a record of its columns. Its relations are not followed.
            self.not_data = cls.__name__
            return sum([
                len(name) + 4 + (len(field) + 2 if type(field) is str else 8)
                for name, field in reader.__get__(value).copy().items()
                if name[:1] != "_"
            ])  # fmt: skip
        self.budget -= 1
        if depth > DEPTH_MAX or self.budget < 0:
            return 16
        if form == "items":
            return self.collection(value, reader, depth)
        known = self.not_data
        fields = reader.__get__(value) if form == "object" else filled_slots(value, reader)
        size = self.collection(fields, dict, depth)
        if self.not_data is not known:
            self.not_data = cls.__name__
        return size

    def collection(self, value: Any, base: Any, depth: int) -> int:
        count: int = base.__len__(value)
        text_before = self.text_bytes
        if base is dict:
            pairs = list(islice(dict.items(value), FIELDS_MAX if count <= FIELDS_MAX else ITEMS_MAX))
            sizes = [self.size(key, depth + 1) + 1 + self.size(item, depth + 1) for key, item in pairs]
        else:
            # Each place of a short tuple may have another type.
            limit = FIELDS_MAX if base is tuple and count <= FIELDS_MAX else ITEMS_MAX
            sizes = [self.size(item, depth + 1) for item in list(islice(base.__iter__(value), limit))]

        self.text_bytes = text_before + (self.text_bytes - text_before) * count // (len(sizes) or 1)
        return 2 + count + sum(sizes) * count // (len(sizes) or 1)


def filled_slots(value: object, slots: dict[str, Any]) -> dict[str, object]:
    fields = {}
    for name, slot in slots.items():
        try:
            fields[name] = slot.__get__(value)
        except AttributeError:
            continue
    return fields


def estimate(value: object) -> tuple[int, int, str | None]:
    """The bytes of a value, those of them in long strings, and the name of a type in it that is not data."""
    if value is None or type(value) is int:
        return NUMBER_BYTES, 0, None

    sample = Estimate()
    try:
        return sample.size(value), sample.text_bytes, sample.not_data
    except Exception:  # Another thread changed it, or the stack is nearly full.
        return 0, 0, sample.not_data
