"""Starts the tracer, and hooks libraries once the program has loaded them."""

from __future__ import annotations

import sys
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any

# These fill HOOKS.
from . import clients, connections, frameworks, jobs, launchers, runners, stack_levels, statements  # noqa: F401
from .hooks import HOOKS
from .output import failed, log_once
from .rehearsal import PLAN

LIBRARIES = {"flask", "django", "fastapi", "starlette", "gunicorn", "uvicorn", "waitress", "requests", "httpx"}


def loaded(name: str, module: ModuleType) -> None:
    if name in LIBRARIES:
        log_once(library=name)
    for install_hook in HOOKS.get(name, ()):
        try:
            install_hook(module)
        except Exception as error:
            failed(f"hook {name}", error)


class LibraryLoader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        loaded(self.name, module)


class LibraryFinder:
    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        if name not in HOOKS and name not in LIBRARIES:
            return None
        spec = PathFinder.find_spec(name, path, target)
        if spec and spec.origin and type(spec.loader) is SourceFileLoader:
            spec.loader = LibraryLoader(name, spec.origin)
        return spec


def install() -> None:
    if hasattr(sys, "monitoring"):
        from . import monitoring

        monitoring.install()
    if PLAN or not hasattr(sys, "monitoring"):
        from . import rewrite

        rewrite.install()

    sys.meta_path.insert(sys.meta_path.index(PathFinder), LibraryFinder())
    for name in sys.modules.keys() & {*HOOKS, *LIBRARIES}:
        loaded(name, sys.modules[name])
