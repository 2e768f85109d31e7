"""Makes a span of each SQL statement. Only drivers are hooked, so an ORM adds no duplicates."""

from __future__ import annotations

import sys
from functools import lru_cache, partial
from typing import Any

from .functions import FUNCTIONS
from .gaps import parent_of_client
from .hooks import Call, around, patch
from .output import attributes, failed
from .rehearsal import RoundTrip, trips_of_statement
from .spans import CURRENT, Span, clock
from .sql import describe
from .templates import template_location


def location(span: Span) -> str:
    """The nearest line of the span's file or of a template. A lazy query or another thread may have none."""
    has_returned = span.function and not span.frame

    frame: Any = sys._getframe()
    while frame := frame.f_back:
        function = FUNCTIONS.get(id(frame.f_code))
        if function and function.source is span.source:
            return function.location + attributes({"code.line.number": frame.f_lineno})
        if not has_returned and (in_template := template_location(frame)):
            return in_template

    if not span.function:
        return ""
    return span.function.location + attributes({"code.line.number": span.function.code.co_firstlineno})


def in_transaction(system: str, connection: Any) -> bool:
    try:
        if system == "sqlite":
            return bool(connection.in_transaction)
        if system == "mysql":
            return hasattr(connection, "_cleave_begun") and not connection.get_autocommit()
        if hasattr(connection, "is_in_transaction"):
            return bool(connection.is_in_transaction())
        return bool(connection.info.transaction_status)
    except Exception:  # The connection is closed, which the driver will tell the program.
        return False


class Statement:
    """Surrounds a call of a driver. Without a query, it only notes whether a transaction begins."""

    def __init__(self, system: str, target: Any, query: Any) -> None:
        self.system = system
        self.parent = parent_of_client()
        self.span: Span | None = None
        self.owners: frozenset[str] = frozenset()
        self.connection = getattr(target, "connection", None) or getattr(target, "_connection", target)
        if not self.parent:
            return
        now = clock()
        self.was_open = in_transaction(system, self.connection)
        try:
            if hasattr(query, "as_string"):
                query = query.as_string(target)
            if isinstance(query, (bytes, bytearray)):
                query = query.decode(errors="replace")
            # With DEBUG, Django asks SQLite to quote the values of each statement for its log.
            if query and not query.startswith("SELECT QUOTE(?)"):
                name, facts, self.owners = describe(system, query)
                self.span = self.parent.client(name, facts, now)
        except Exception as error:
            failed("read a statement", error)
        # One method of a driver may call another.
        CURRENT.set(None)
        self.parent.operation.overhead += clock() - now

    def __enter__(self) -> list[RoundTrip]:
        """Return the round trips that a rehearsal adds."""
        return trips_of_statement(self.parent, self.owners) if self.parent and self.owners else []

    def __exit__(self, *_: object) -> None:
        if self.system == "mysql" and hasattr(self.connection, "commit"):
            self.connection._cleave_begun = True
        if not self.parent:
            return
        now = clock()
        CURRENT.set(self.parent)
        operation = self.parent.operation
        key = id(self.connection)
        if not self.was_open:
            begun = in_transaction(self.system, self.connection)
            operation.transactions[key] = len(operation.spans) + 1 if begun else None
        if self.span:
            self.span.end = operation.time(now)
            transaction = operation.transactions.get(key)
            self.span.attributes += attributes({"record.transaction": transaction}) + location(self.parent)
        operation.overhead += clock() - now


def query_of(target: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    if hasattr(target, "get_query"):  # A prepared statement of asyncpg.
        return target.get_query()
    return args[0] if args else kwargs.get("query")


def execute(system: str, original: Call, target: Any, /, *args: Any, **kwargs: Any) -> Any:
    with Statement(system, target, query_of(target, args, kwargs)) as trips:
        for trip in trips:
            trip.make()
        return original(target, *args, **kwargs)


async def execute_async(original: Call, target: Any, /, *args: Any, **kwargs: Any) -> Any:
    with Statement("postgresql", target, query_of(target, args, kwargs)) as trips:
        for trip in trips:
            await trip.make_async()
        return await original(target, *args, **kwargs)


for method in "execute", "executemany":
    around(f"psycopg:Cursor.{method}")(partial(execute, "postgresql"))
    around(f"psycopg:AsyncCursor.{method}")(execute_async)
    around(f"pymysql.cursors:Cursor.{method}", f"MySQLdb.cursors:BaseCursor.{method}")(partial(execute, "mysql"))
around("psycopg:Transaction.__enter__", "psycopg:ServerCursor.execute")(partial(execute, "postgresql"))
around("psycopg:AsyncTransaction.__aenter__", "asyncpg:Connection.execute")(execute_async)
for method in "executemany", "fetch", "fetchrow", "fetchval":
    around(f"asyncpg:Connection.{method}", f"asyncpg.prepared_stmt:PreparedStatement.{method}")(execute_async)


@around(
    "pymysql.connections:Connection.commit",
    "pymysql.connections:Connection.rollback",
    "MySQLdb.connections:Connection.commit",
    "MySQLdb.connections:Connection.rollback",
)
def end_mysql_transaction(original: Call, connection: Any) -> Any:
    # These drivers do not know whether a transaction is open.
    vars(connection).pop("_cleave_begun", None)
    return original(connection)


@lru_cache(maxsize=128)
def traced(system: str, base: Any) -> Any:
    """A subclass of a connection or cursor, because a class in native code cannot be patched."""
    if not isinstance(base, type) or hasattr(base, "_cleave_traced"):
        return base
    cls = type(base.__name__, (base,), {"__module__": base.__module__, "__slots__": (), "_cleave_traced": True})
    for name in "execute", "executemany", "executescript":
        if hasattr(cls, name):
            patch(cls, name, partial(execute, system))
    if hasattr(cls, "cursor"):
        patch(cls, "cursor", sqlite_cursor if system == "sqlite" else psycopg2_cursor)
    return cls


def with_factory(system: str, default: Any, index: int, keyword: str, original: Call, args: Any, kwargs: Any) -> Any:
    """Call `original` with a traced class as the argument that has this index or keyword."""
    if len(args) > index:
        args = (*args[:index], traced(system, args[index] or default), *args[index + 1 :])
    else:
        kwargs[keyword] = traced(system, kwargs.get(keyword) or default)
    return original(*args, **kwargs)


@around("sqlite3.dbapi2:connect")
def sqlite_connect(original: Call, /, *args: Any, **kwargs: Any) -> Any:
    return with_factory("sqlite", sys.modules["_sqlite3"].Connection, 5, "factory", original, args, kwargs)


def sqlite_cursor(original: Call, /, *args: Any, **kwargs: Any) -> Any:
    return with_factory("sqlite", sys.modules["_sqlite3"].Cursor, 1, "factory", original, args, kwargs)


@around("psycopg2:connect")
def psycopg2_connect(original: Call, /, *args: Any, **kwargs: Any) -> Any:
    default = sys.modules["psycopg2.extensions"].connection
    return with_factory("postgresql", default, 1, "connection_factory", original, args, kwargs)


def psycopg2_cursor(original: Call, /, *args: Any, **kwargs: Any) -> Any:
    # The connection's class may choose the class of its cursors, as `DictConnection` does.
    default = args[0].cursor_factory or type(original(args[0]))
    return with_factory("postgresql", default, 2, "cursor_factory", original, args, kwargs)
