"""Spans, and which of them is the current one."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextvars import ContextVar
from functools import partial
from types import FrameType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .functions import Function
    from .operations import Operation
    from .project import Source

INTERNAL, SERVER, CLIENT, CONSUMER = 1, 2, 3, 5

# Libraries that freeze time replace each global that is a function of `time`.
clock = partial(time.perf_counter_ns)

CURRENT: ContextVar[Span | None] = ContextVar("cleave.record", default=None)


def current() -> Span | None:
    """The current span, unless this thread or task has outlived its operation."""
    span = CURRENT.get()
    return span if span and span.operation.running else None


class Span:
    # Every call reads some of these, and slots are faster.
    __slots__ = (
        "operation", "parent", "number", "kind", "name", "attributes", "start", "end", "is_background", "children",
        "function", "source", "role", "frame", "outer", "result", "calls", "call_start", "total_time", "is_foldable",
        "is_measuring", "measured_calls", "argument_bytes", "result_bytes", "text_bytes", "not_data",
        "side", "arguments", "has_io",
    )  # fmt: skip

    def __init__(self, operation: Operation, kind: int, name: str, attributes: str, now: int) -> None:
        """`name` and `attributes` are JSON. `now` is the time at which the tracer began to work."""
        self.operation = operation
        self.parent: Span | None = None
        # It is 0 if the operation is full. Threads may add spans at the same time, but `next` is atomic.
        self.number: int = next(operation.numbers, 0)
        self.kind = kind
        self.name = name
        self.attributes = attributes
        self.start = operation.time(now)
        self.end = 0
        self.is_background: bool = operation.is_answered
        # The last child for each function or connection.
        self.children: dict[object, Span] = {}

        self.function: Function | None = None
        self.source: Source | None = None
        self.role: str | None = None
        # While its function runs: the frame, the span to return to, and the result.
        self.frame: FrameType | None = None
        self.outer: Span | None = None
        self.result: object = None

        # It stands for so many calls in sequence. Its start and its end are those of the first.
        self.calls = 0
        self.call_start = self.total_time = 0
        self.is_foldable = True

        self.is_measuring = False
        self.measured_calls = self.argument_bytes = self.result_bytes = self.text_bytes = 0
        self.not_data = ""

        # In a rehearsal: whether it runs in the new service, and the arguments that are to travel.
        self.side: bool | None = None
        self.arguments: list[object] | None = None
        self.has_io = False

    def child(self, kind: int, name: str, attributes: str, now: int) -> Span:
        span = Span(self.operation, kind, name, attributes, now)
        span.parent = self
        if span.number:
            self.operation.spans.append(span)
        else:
            self.operation.is_truncated = True
        return span

    def with_ancestors(self) -> Iterator[Span]:
        span: Span | None = self
        while span:
            yield span
            span = span.parent

    def client(self, name: str, attributes: str, now: int) -> Span:
        """Begin a call that leaves the process. The calls that lead to it stay apart, for the waterfall."""
        for span in self.with_ancestors():
            span.is_foldable = False
            span.has_io = True
        return self.child(CLIENT, name, attributes, now)
