"""The Python tracer of `cleave record`. It never prints, never raises into the program, and stores no value."""

import sys
from importlib.machinery import FileFinder, SourceFileLoader
from types import CodeType
from typing import Any

# The file name of all its code. coverage.py would count real files as the program's.
OWN_FILE = "<cleave record>"


def renamed(code: Any) -> Any:
    if not isinstance(code, CodeType):
        return code
    return code.replace(co_filename=OWN_FILE, co_consts=tuple(map(renamed, code.co_consts)))


class OwnLoader(SourceFileLoader):
    def get_code(self, name: str) -> Any:
        return renamed(super().get_code(name))


sys.path_importer_cache[__path__[0]] = FileFinder(__path__[0], (OwnLoader, [".py"]))
