"""Learns of calls from `sys.monitoring`, which Python has from 3.12 on. No code of the program changes."""

from __future__ import annotations

import atexit
import sys
from sys import _getframe
from types import CodeType, FrameType
from typing import Any

from .crossings import enter, leave, resume, suspend
from .functions import FUNCTIONS, Function
from .output import failed
from .project import source_of
from .spans import CURRENT

MONITORING: Any = getattr(sys, "monitoring", None)
# Debuggers, coverage and profilers have 0 to 2.
TOOL = 4
# The bodies of files and classes lack this flag.
OPTIMIZED = 0x01


def define(code: Any, frame: FrameType) -> Function | None:
    source = source_of(code.co_filename)
    if not source:
        return None
    source.is_instrumented = True

    # Generator expressions and annotations have code too, but nobody calls them.
    is_written = code.co_name == "<lambda>" or not code.co_name.startswith(("<", "__annotate"))
    if not code.co_flags & OPTIMIZED or not is_written:
        return None

    function = Function(source, code.co_qualname, frame)
    events = MONITORING.events
    suspensions = events.PY_YIELD | events.PY_RESUME if function.is_generator else 0
    MONITORING.set_local_events(TOOL, code, events.PY_RETURN | suspensions)
    return FUNCTIONS.setdefault(id(code), function)


def on_start(code: CodeType, _offset: int) -> object:
    function = FUNCTIONS.get(id(code))
    if function is None:
        try:
            function = define(code, _getframe(1))
        except Exception as error:
            failed("read a function", error)
            return None
        if function is None:
            return MONITORING.DISABLE

    span = CURRENT.get()
    if span is not None:
        span.operation.function_calls += 1
        if span.source is not function.source:
            enter(span, function, _getframe(1))
    return None


def on_return(_code: CodeType, _offset: int, value: object) -> None:
    span = CURRENT.get()
    if span is not None and span.frame is _getframe(1):
        leave(span, value)


def on_unwind(_code: CodeType, _offset: int, _error: BaseException) -> None:
    span = CURRENT.get()
    if span is not None and span.frame is _getframe(1):
        leave(span, None)


def on_yield(*_: object) -> None:
    suspend(_getframe(1))


def on_resume(*_: object) -> None:
    resume(_getframe(1))


def install() -> None:
    MONITORING.use_tool_id(TOOL, "cleave record")
    events = MONITORING.events
    callbacks = {
        events.PY_START: on_start,
        events.PY_RETURN: on_return,
        events.PY_UNWIND: on_unwind,
        events.PY_YIELD: on_yield,
        events.PY_RESUME: on_resume,
        events.PY_THROW: on_resume,
    }
    for event, callback in callbacks.items():
        MONITORING.register_callback(TOOL, event, callback)
        # Finalizers still run while Python clears the tracer's globals.
        atexit.register(MONITORING.register_callback, TOOL, event, None)
    MONITORING.set_events(TOOL, events.PY_START | events.PY_UNWIND | events.PY_THROW)
