"""The files of the project, their modules, and the words of paths that they contain."""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from io import FileIO
from os.path import realpath, relpath  # The program's tests may replace those in `os.path`.

from .output import SETTINGS, log_once

TEST_FILE = re.compile(r"test_.*|.*_test|conftest")
SEGMENT = re.compile(rb"""(?<=/)[A-Za-z][\w.-]*|(?<=["'^])[A-Za-z][\w.-]*(?=/)""")
# An environment of conda may be within the project.
STANDARD_LIBRARY = os.path.dirname(realpath(os.__file__)) + os.sep
LONGEST_FIRST = [*sorted(SETTINGS["python"], key=lambda entry: -len(entry[0])), (SETTINGS["root"], None)]


class Source:
    """A file of the project. It need not be in a module."""

    def __init__(self, path: str, module: str | None) -> None:
        self.path = path
        self.file = relpath(path, SETTINGS["root"])
        self.module = module
        self.is_instrumented = False

    def read(self) -> bytes:
        with suppress(OSError), FileIO(self.path) as file:
            return file.readall()
        return b""

    def report_unseen(self, reason: str) -> None:
        if self.module:
            log_once(unseen={"file": self.file, "reason": reason})


# By the names that their code has. Libraries and tests have `None`.
SOURCES: dict[str, Source | None] = {}
unread: set[Source] = set()
segments = {""}


def source_of(filename: str) -> Source | None:
    if filename not in SOURCES and filename.endswith(".py"):
        if source := SOURCES.setdefault(filename, locate(realpath(filename))):
            unread.add(source)
            if source.module:
                log_once(program=sys.executable)
    return SOURCES.get(filename)


def locate(path: str) -> Source | None:
    for prefix, module in LONGEST_FIRST:
        if path == prefix or path.startswith(prefix + os.sep):
            below = path[len(prefix) :].removesuffix(".py").split(os.sep)
            is_skipped = any(part in SETTINGS["skip"] or part.startswith(".") for part in below)
            if is_skipped or TEST_FILE.fullmatch(below[-1]) or path.startswith(STANDARD_LIBRARY):
                return None
            return Source(path, module)
    return None


def file_of_module(name: str) -> str:
    with suppress(AttributeError):
        # `getattr` would load a lazy module.
        return str(object.__getattribute__(sys.modules.get(name), "__dict__").get("__file__"))
    return ""


def without_values(path: str) -> str:
    """A path without a route may have any value. So a segment stays only if the program's source has it."""
    for source in unread.copy():
        segments.update([word.decode() for word in SEGMENT.findall(source.read())])
        # Only now, because another thread may need its words too.
        unread.discard(source)
    return "/".join(part if part in segments else "…" for part in path.partition("?")[0].split("/"))
