"""Lets a warning name the same line as without the tracer, whose wrappers add frames to the stack."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from itertools import islice
from types import FrameType
from typing import Any

from . import OWN_FILE
from .hooks import Call, around

# `warnings` does not count the frames of imports.
IMPORT_FILES = "<frozen importlib."


def callers(frame: FrameType | None) -> Iterator[tuple[int, FrameType]]:
    """The frames that the program would have without the tracer, each with its level from `frame` on."""
    level = 0
    while frame:
        file = frame.f_code.co_filename
        if not file.startswith(IMPORT_FILES):
            level += 1
            if file != OWN_FILE:
                yield level, frame
        frame = frame.f_back


def is_of_sqlalchemy(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith("sqlalchemy.")


@around("warnings:warn")
def warn(original: Call, /, message: Any, category: Any = None, stacklevel: int = 1, *args: Any, **kwargs: Any) -> Any:
    prefixes = kwargs.pop("skip_file_prefixes", ())
    frames = callers(sys._getframe())
    level, caller = next(frames, (1, None))

    # SQLAlchemy has counted the frames up to the first that is not its own, which may be one of the tracer.
    if caller and stacklevel > 1 and is_of_sqlalchemy(caller):
        level = next((level for level, frame in frames if not is_of_sqlalchemy(frame)), level)
    elif stacklevel > 1 or prefixes:
        outside = (level for level, frame in frames if not frame.f_code.co_filename.startswith(prefixes))
        level = next(islice(outside, max(stacklevel - 2, 0), None), sys.getrecursionlimit())
    return original(message, category, level, *args, **kwargs)
