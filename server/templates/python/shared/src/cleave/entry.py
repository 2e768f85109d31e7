"""The module that `componentize-py` imports. It stores the state after this import in the component.

Only libraries are imported during the build. The code of the project runs at the first call of each instance. So it
reads the settings of the handler, and nothing that it computes is stored in the component.
"""

import functools
import os
import sys
from collections.abc import Callable
from typing import Any

from . import bundle, loader, preload, stdlib

stdlib.complete()
bundle.write()
loader.install()
notes = ["{}.{}".format(*sys.version_info), *bundle.notes(), *preload.import_libraries()]
(bundle.OUTPUT / "notes.txt").write_text("\n".join(notes))


@functools.cache
def application() -> Any:
    # The folders have other files than during the build.
    sys.path_importer_cache.clear()
    preload.forget_if_configured()
    os.chdir(bundle.PROJECT)
    try:
        return __import__("component")
    except Exception as error:
        hide_import_frames(error)
        raise


def hide_import_frames(error: Exception) -> None:
    """Each import has seven frames, which would bury those of the application."""
    step = error.__traceback__
    while step and (following := step.tb_next):
        if following.tb_frame.f_globals.get("__name__", "").startswith(("importlib", "_frozen", loader.__name__)):
            step.tb_next = following.tb_next
        else:
            step = following


@functools.cache
def implementation(class_name: str) -> Any:
    return getattr(application(), class_name)()


class Export:
    """Stands for a class of `component.py` that is not imported yet."""

    def __init__(self, class_name: str) -> None:
        self._class_name = class_name

    def __getattr__(self, method: str) -> Any:
        """Import within the call. Its traceback then holds the response, whose release would end the call at once."""
        return lambda *arguments: getattr(implementation(self._class_name), method)(*arguments)


def __getattr__(name: str) -> Callable[[], Export]:
    """Return the class for an exported interface."""
    if name.startswith("_"):
        raise AttributeError(name)
    return functools.partial(Export, name)
