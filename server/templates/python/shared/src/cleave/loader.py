"""Imports the modules that `bundle.py` has compressed, and those that import `ssl` without using it."""

import marshal
import sys
import zlib
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, FileFinder, SourceFileLoader
from types import CodeType, ModuleType
from typing import NoReturn


class MissingSsl(ModuleType):
    """Has each name of `ssl` as a class that cannot be used."""

    def __getattr__(self, name: str) -> type:
        def refuse(*arguments: object, **options: object) -> NoReturn:
            raise OSError("Python has no TLS in WebAssembly; connect without it, or use `wasi:http` for HTTPS")

        if name.startswith("_"):
            raise AttributeError(name)
        return type(name, (OSError,), {"__init__": refuse})


class Loader(SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType | None:
        if self.path.endswith(".py"):
            return super().get_code(fullname)
        content: CodeType | bytes = marshal.loads(zlib.decompress(self.get_data(self.path)))
        return content if isinstance(content, CodeType) else compile(content, self.path.removesuffix("c"), "exec")

    def get_source(self, fullname: str) -> str | None:
        return super().get_source(fullname) if self.path.endswith(".py") else None

    def exec_module(self, module: ModuleType) -> None:
        """Run a module. It gets `MissingSsl` only if it fails without, because many have a fallback of their own."""
        try:
            return super().exec_module(module)
        except ModuleNotFoundError as error:
            if error.name != "_ssl" or module.__name__ == "ssl":
                raise
        sys.modules["ssl"] = MissingSsl("ssl")
        try:
            super().exec_module(module)
        finally:
            del sys.modules["ssl"]


def install() -> None:
    sys.path_hooks[:] = [FileFinder.path_hook((ExtensionFileLoader, EXTENSION_SUFFIXES), (Loader, [".pyc", ".py"]))]
    sys.path_importer_cache.clear()
    sys.dont_write_bytecode = True
