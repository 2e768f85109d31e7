"""Makes a span of each call from one file into another. `monitoring` and `rewrite` report the calls."""

from __future__ import annotations

from types import FrameType

from . import OWN_FILE, orms
from .functions import Function
from .gaps import report_late
from .output import failed
from .rehearsal import PLAN, begin, trip_of_call
from .roles import is_framework, role_of
from .sizes import estimate
from .spans import CURRENT, INTERNAL, Span, clock

# Sizes take long. So one of this many calls is measured in a loop, and between the files of one module.
SIZE_SAMPLING = 16


def enter(parent: Span, function: Function, frame: FrameType) -> None:
    now = clock()
    operation = parent.operation
    try:
        if not operation.running:
            if not is_within_module(parent, function):
                report_late(parent, function.source)
            return
        if operation.has_imported() and is_importing(frame, parent.frame):
            return

        # Only one thread gets the earlier span.
        span = parent.children.pop(function, None)
        if not span or span.frame or not span.is_foldable or span.is_background != operation.is_answered:
            span = new_span(parent, function, frame, span, now)
        elif span.measured_calls:
            span.is_measuring = span.calls % SIZE_SAMPLING == 0
        if PLAN:
            span.is_measuring = False
            begin(span, frame)
        if span.is_measuring:
            measure_arguments(span, function, frame)

        span.calls += 1
        span.call_start = now - operation.overhead
        span.frame = frame
        span.outer = parent
        parent.children[function] = span
        CURRENT.set(span)
    except Exception as error:
        failed("record a call", error)
    operation.overhead += clock() - now


def is_within_module(parent: Span, function: Function) -> bool:
    return function.source.module == (parent.source and parent.source.module)


def is_importing(frame: FrameType | None, top: FrameType | None) -> bool:
    """What a file calls while it is imported is no part of a request."""
    while frame and frame is not top and frame.f_code.co_filename != OWN_FILE:
        if frame.f_code.co_filename == "<frozen importlib._bootstrap>":
            return True
        frame = frame.f_back
    return False


def new_span(parent: Span, function: Function, frame: FrameType, before: Span | None, now: int) -> Span:
    span = parent.child(INTERNAL, function.name, function.attributes, now)
    span.function = function
    span.source = function.source
    span.role = role_of(parent, function, frame)
    # Once calls have overlapped, later ones are probably not in sequence either.
    if function.is_generator or (before and (before.frame or not before.is_foldable)):
        span.is_foldable = False

    if is_within_module(parent, function):
        span.is_measuring = function.spans_within_module % SIZE_SAMPLING == 0
        function.spans_within_module += 1
    else:
        # What the framework calls gets the request, which stays with it in any split.
        span.is_measuring = span.role != "middleware" and not (parent.operation.phase and is_framework(parent))
    return span


def measure_arguments(span: Span, function: Function, frame: FrameType) -> None:
    span.measured_calls += 1
    values = frame.f_locals if function.parameters else {}
    for name in function.parameters:
        size, text_bytes, type_name = estimate(values.get(name))
        span.argument_bytes += size
        span.text_bytes += text_bytes
        if type_name:
            note_not_data(span, f"argument `{name}`", type_name)


def note_not_data(span: Span, what: str, type_name: str) -> None:
    if f"{what} (" not in span.not_data:
        span.not_data += f"{', ' if span.not_data else ''}{what} ({type_name})"


def leave(span: Span, result: object) -> None:
    """The function of the current span returns or raises."""
    trip = None if span.arguments is None else trip_of_call(span, result)
    now = clock()
    operation = span.operation
    CURRENT.set(span.outer)
    try:
        if not span.end:
            span.end = operation.time(now)
        span.total_time += now - operation.overhead - span.call_start
        if issubclass(type(result), orms.query_types):
            orms.note_query(span, result)

        if span.is_measuring:
            span.is_measuring = False
            size, text_bytes, type_name = estimate(result)
            span.result_bytes += size
            span.text_bytes += text_bytes
            if type_name:
                note_not_data(span, "result", type_name)
    except Exception as error:
        failed("record a result", error)
    span.result = span.frame = None
    operation.overhead += clock() - now
    if trip:
        trip.make()


def suspend(frame: FrameType) -> None:
    """A generator leaves its file at each `yield`. It may never be resumed, so its span ends at the first."""
    span = CURRENT.get()
    if span is not None and span.frame is frame:
        note_not_data(span, "result", "generator")
        leave(span, None)
        if span.operation.running and span.number:
            span.operation.generators[id(frame)] = span


def resume(frame: FrameType) -> None:
    outer = CURRENT.get()
    span = outer and outer.operation.generators.pop(id(frame), None)
    # Another frame may have the id of an abandoned one.
    if span and span.function and span.function.code is frame.f_code:
        span.frame = frame
        span.outer = outer
        CURRENT.set(span)
