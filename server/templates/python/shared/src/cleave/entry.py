"""The module that `componentize-py` imports. It stores the state after this import in the component.

Only libraries are imported during the build. The code of the project runs at the first call of each instance. So it
reads the settings of the handler, and nothing that it computes is stored in the component.
"""

import functools
import importlib
import sys
from collections.abc import Callable
from typing import Any

from . import bundle, loader, preload, stdlib

stdlib.complete()
bundle.write()
loader.install()
preload.import_libraries()


@functools.cache
def application() -> Any:
    # The folders have other files than during the build.
    sys.path_importer_cache.clear()
    preload.forget_if_configured()
    return importlib.import_module("app")


@functools.cache
def implementation(class_name: str) -> Any:
    return getattr(application(), class_name)()


class Export:
    """Stands for a class of `app.py` that is not imported yet."""

    def __init__(self, class_name: str) -> None:
        self._class_name = class_name

    def __getattr__(self, method: str) -> Any:
        return getattr(implementation(self._class_name), method)


def __getattr__(name: str) -> Callable[[], Export]:
    """Return the class for an exported interface."""
    if name.startswith("_"):
        raise AttributeError(name)
    return functools.partial(Export, name)
