"""Keeps the tracer in programs that a launcher starts, such as `opentelemetry-instrument`.

The launcher puts its own `sitecustomize` first on PYTHONPATH, and Python runs only the first. Ours runs the next too.
"""

from __future__ import annotations

import os
from typing import Any

from .hooks import Call, around

FOLDER = os.path.dirname(os.path.dirname(__file__))


@around("os:execv")
def execv(original: Call, /, *args: Any) -> Any:
    entries = os.environ.get("PYTHONPATH", "").split(os.pathsep)
    if FOLDER in entries:
        os.environ["PYTHONPATH"] = os.pathsep.join(sorted(entries, key=lambda entry: entry != FOLDER))
    return original(*args)
