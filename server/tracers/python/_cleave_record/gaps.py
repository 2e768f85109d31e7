"""Reports what the tracer cannot see: work after the end of its operation, and some of the loaded modules."""

from __future__ import annotations

import sys

from .output import log_once
from .project import Source, file_of_module, source_of
from .spans import CURRENT, Span

# Their connections pass no socket of Python.
NATIVE_CLIENTS = {
    "_mysql_connector", "apsw", "confluent_kafka", "cx_Oracle", "duckdb", "grpc", "ldap", "mariadb", "pycurl",
    "pylibmc", "pymssql", "pyodbc", "zmq",
}  # fmt: skip

checked: set[str] = set()
checked_count = 0


def report_late(span: Span, source: Source | None) -> None:
    """Code in `source` works for an operation that is already written."""
    if span.operation.category != "test" and source and source.module:
        log_once(late=source.module)


def parent_of_client() -> Span | None:
    """The current span, for a call that leaves the process."""
    span = CURRENT.get()
    if span and not span.operation.running:
        report_late(span, span.source)
        return None
    return span


def check_modules() -> None:
    global checked_count
    if checked_count == len(sys.modules):
        return
    checked_count = len(sys.modules)

    for name in sys.modules.copy().keys() - checked:
        checked.add(name)
        if name in NATIVE_CLIENTS:
            log_once(warning=f"The program has loaded {name}, whose connections are in native code and not seen.")

        source = source_of(file_of_module(name))
        if source and not source.is_instrumented and b"def " in source.read():
            what = "the started script" if name.endswith("main__") else "a file with its own loader"
            source.report_unseen(f"{what} needs Python 3.12")
