"""`Operation`: a request, a job or a test, with its spans and its clock, which stops while the tracer works."""

from __future__ import annotations

import sys
from collections.abc import Callable
from os import getpid
from typing import Any

from .gaps import check_modules
from .output import FILES, attributes, failed, log, quote
from .project import without_values
from .rehearsal import PLAN, Trial
from .roles import mark_view
from .spans import CONSUMER, CURRENT, SERVER, Span, clock, current

SPANS_MAX = 20_000
NAMES_MAX = 10_000
# A client can send any word as the method.
METHODS = {"CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "QUERY", "TRACE"}

# With the id of the process, because a forked one has cold caches again.
warm_names: set[tuple[int, str]] = set()


class Operation(Span):
    """The root span. Its time ends with the answer, and it is written when its `with` block ends."""

    def __init__(self, category: str = "request", title: str | None = None) -> None:
        self.category = category
        self.title = title
        self.method: str | None = None
        self.path = ""
        self.route: str | None = None
        self.status = 0

        # What the framework is about to call: "middleware" or "view". And that view, as the framework has it.
        self.phase: str | None = None
        self.view: Any = None
        # A rehearsal needs the view before the framework has finished.
        self.find_view: Callable[[], Any] | None = None
        self.trial: Trial | None = None

        self.numbers = iter(range(1, SPANS_MAX + 1))
        self.spans: list[Span] = []
        self.transactions: dict[int, int | None] = {}
        # The span of each suspended generator, by the id of its frame.
        self.generators: dict[int, Span] = {}
        # The span that has changed each entity of SQLAlchemy, by the id of its state: since the last flush, and in it.
        self.changers: dict[int, Span] = {}
        self.flushed: dict[int, Span] = {}
        # All calls of the project's functions, also those within a file.
        self.function_calls = 0
        self.overhead = self.latest = 0

        self.running = True
        self.is_answered = self.is_truncated = False
        # True for a test that sends requests, which stand for it.
        self.is_replaced = False
        self.process = getpid()
        self.loaded_modules = len(sys.modules)
        super().__init__(self, CONSUMER if category == "job" else SERVER, "", "", clock())

    def time(self, now: int) -> int:
        # The overhead of several threads could turn the clock back.
        now -= self.overhead
        self.latest = now if now > self.latest else self.latest + 1
        return self.latest

    def has_imported(self) -> bool:
        return len(sys.modules) != self.loaded_modules

    def answer(self) -> None:
        """The client has its answer. What still runs is background work, unless it has sent that answer."""
        if self.is_answered:
            return
        self.end = self.time(clock())
        self.is_answered = True
        if self.trial:
            self.trial.end()

        for span in [span for span in self.spans if not span.end]:
            if span.role in ("middleware", "framework") or span in (CURRENT.get() or self).with_ancestors():
                span.end = self.end
            else:
                span.is_background = True

    def __enter__(self) -> Operation:
        self.outer = current()
        if self.outer and self.outer.operation.category == "test" and self.category != "job":
            self.outer.operation.is_replaced = True
        CURRENT.set(self)
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        if error_type and self.category != "test" and not self.is_answered:
            self.status = 500
        self.answer()
        self.running = False
        CURRENT.set(self.outer)
        # Its first call across the boundary may have come after the answer.
        if self.trial:
            self.trial.end()

        # A connection may end without a request, and a forked process has a copy of its parent's operation.
        if (self.title or self.method) and not self.is_replaced and self.process == getpid():
            try:
                self.keep_or_drop()
            except Exception as error:
                failed("write an operation", error)

        # A pooled connection keeps the context in which it was opened.
        for span in self.spans:
            span.children = {}
        self.spans, self.children, self.generators, self.changers = [], {}, {}, {}
        self.outer = self.find_view = None

    def keep_or_drop(self) -> None:
        check_modules()
        if self.status in (404, 405) and not self.route:
            return log(dropped="without_route")
        # A view can be a class that only inherits its methods from a library.
        view = mark_view(self)
        if not (view and view.module) and not any(span.source and span.source.module for span in self.spans):
            return log(dropped="without_module")

        method = self.method and (self.method if self.method in METHODS else "HTTP")
        name = self.title or f"{method} {self.route or without_values(self.path)}"
        self.name = quote(name)
        is_first = (self.process, self.name) not in warm_names and len(warm_names) < NAMES_MAX
        if is_first:
            warm_names.add((self.process, self.name))

        # Each test runs once.
        is_cold = self.category != "test" and (is_first or self.has_imported())
        if PLAN:
            return self.trial.report(self, name, is_cold) if self.trial else log(dropped="without_crossing")

        self.attributes = attributes({
            "http.request.method": method,
            "http.route": self.route,
            "record.operation": self.category,
            "record.module": view.module if view else None,
            "record.file": view.file if view else None,
            "record.function_calls": self.function_calls,
            "record.cold": is_cold,
            "record.truncated": self.is_truncated,
        })  # fmt: skip
        FILES.write([self, *self.spans], self.time(clock()), self.status >= 500)
