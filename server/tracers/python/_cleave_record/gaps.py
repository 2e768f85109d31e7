"""Looks through the loaded modules for what the tracer cannot see."""

from __future__ import annotations

import sys

from .output import log_once
from .project import file_of_module, source_of

# Their connections pass no socket of Python.
NATIVE_CLIENTS = {
    "_mysql_connector", "apsw", "confluent_kafka", "cx_Oracle", "duckdb", "grpc", "ldap", "mariadb", "pycurl",
    "pylibmc", "pymssql", "pyodbc", "zmq",
}  # fmt: skip

checked: set[str] = set()
checked_count = 0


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
