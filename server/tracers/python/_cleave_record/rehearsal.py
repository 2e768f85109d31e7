"""`cleave record --split`: in half of the requests, each call across the boundary also makes a round trip to the peer.

`docs/internals/tracers.md` says on which side a function runs, and how the halves are chosen.
"""

from __future__ import annotations

import re
import sys
from _thread import RLock
from contextlib import suppress
from io import FileIO
from os import getpid, urandom
from types import FrameType
from typing import TYPE_CHECKING, Any, cast

from .hooks import run_in
from .output import EPOCH, SETTINGS, failed, log, log_once
from .roles import is_framework, source_of_view
from .spans import CURRENT, Span, clock
from .values import Copy

if TYPE_CHECKING:
    from .operations import Operation
    from .project import Source
    from .remote import Client

PLAN = SETTINGS.get("rehearsal")
# Concurrent requests slow each other down. So a block of one half has this many requests for each other one that runs.
BLOCK_PER_CONCURRENT = 8
# After such a pause, the rest of a long block is not needed.
IDLE_NS = 50_000_000
PEER_POLLS, POLL_SECONDS = 2_000, 0.01
CROSSING_FUNCTIONS = frozenset(PLAN["functions"] if PLAN else ())
TABLE = r"""\b(?:from|join|into|update|using)[\s(]+((?:[\w."`]+(?:\s+as)?(?:\s+[\w"`]+)?\s*,\s*)*[\w."`]+)"""


def sleep(seconds: float) -> None:
    # gevent replaces this function after the tracer has loaded.
    sys.modules["time"].sleep(seconds)


class Halves:
    """Chooses the half of each request. Blocks come in pairs, in random order."""

    def __init__(self) -> None:
        self.planned: list[bool] = []
        self.running: set[Trial] = set()
        self.concurrent = self.last_end = 0
        self.lock = RLock()

    def join(self, trial: Trial) -> bool:
        if not self.running and clock() - self.last_end > IDLE_NS:
            self.planned, self.concurrent = self.planned[:1], 0
        self.concurrent = max(self.concurrent, len(self.running))
        self.running.add(trial)

        if not self.planned:
            length = max(1, BLOCK_PER_CONCURRENT * self.concurrent)
            is_split = urandom(1)[0] < 128
            self.planned, self.concurrent = [is_split] * length + [not is_split] * length, 0
        return self.planned.pop()


HALVES = Halves()
# By the id of the process, because a forked one must not share connections.
clients: dict[int, Client | None] = {}


def connect() -> Client | None:
    from .remote import Client  # It imports much that only a rehearsal needs.

    log_once(peer=sys.executable)
    for _ in range(PEER_POLLS):
        with suppress(OSError, ValueError), FileIO(f"{SETTINGS['folder']}/python.port") as file:
            port = int(file.readall())
            return Client(port, sys.modules) if port else None
        sleep(POLL_SECONDS)
    return None


class Trial:
    """One request with calls across the boundary."""

    def __init__(self, is_cold: bool) -> None:
        self.is_cold = is_cold
        self.client = clients[getpid()]
        self.is_split = HALVES.join(self)
        self.calls = self.partial_calls = self.blocking_calls = self.bytes = 0
        self.has_failed = not self.client
        self.library = ""

    def end(self) -> None:
        HALVES.running.discard(self)
        HALVES.last_end = clock()

    def report(self, operation: Operation, name: str, is_cold: bool) -> None:
        log(rehearsed={
            "operation": name, "start_unix_ns": operation.start + EPOCH, "duration_ns": operation.end - operation.start,
            "is_split": self.is_split, "is_cold": is_cold or self.is_cold,
            "has_failed": self.has_failed or operation.status >= 500, "calls": self.calls, "bytes": self.bytes,
            "partial_calls": self.partial_calls, "blocking_calls": self.blocking_calls, "client": self.library,
        })  # fmt: skip


def side_below(parent: Span, source: Source | None) -> bool | None:
    """Whether a span calls from the new service. Middleware and all that it calls are on both sides."""
    operation = parent.operation
    if not is_framework(parent) or (parent.function and parent.side is None):
        return parent.side
    if operation.phase == "middleware":
        return None

    view = operation.view or (operation.find_view and operation.find_view())
    source = (view and source_of_view(view)) or source
    return source.module in PLAN["modules"] if source else None


def is_in_layer(source: Source) -> bool:
    return any(f"{source.file}/".startswith(f"{path}/") for path in PLAN["layer_paths"].get(source.module, ()))


def begin(span: Span, frame: FrameType) -> None:
    """A call begins. If it changes the side, its span keeps the arguments."""
    parent, function = span.parent, span.function
    if not parent or not function or span.role == "middleware":
        return
    module = function.source.module
    outer = side_below(parent, function.source)

    is_helper = function.key not in CROSSING_FUNCTIONS and (span.role == "callback" or is_in_layer(function.source))
    is_copied = not module or module in PLAN["shared"] or span.role == "decorator" or is_helper
    span.side = outer if is_copied or outer is None else module in PLAN["modules"]
    if span.side != outer and span.role != "closure":
        values = frame.f_locals
        span.arguments = [values.get(name) for name in function.parameters]


def trip_of_call(span: Span, result: object) -> RoundTrip | None:
    """A call ends. Only now is it known whether the method of a model could have been copied."""
    arguments, span.arguments = span.arguments, None
    if arguments is None or (span.function and span.function.is_model_method and not span.has_io):
        return None
    return count_call(span.operation, [arguments, result])


def owners_in(statement: str) -> frozenset[str]:
    """The modules whose tables a statement names."""
    names = [name.split()[0] for names in re.findall(TABLE, statement.lower()) for name in names.split(",")]
    return frozenset(filter(None, [PLAN["owners"].get(name.rpartition(".")[2].strip('"`')) for name in names]))


def trips_of_statement(parent: Span, owners: frozenset[str]) -> list[RoundTrip]:
    """A statement stands for a call of each owner on the other side. Its rows are not known, so the calls are empty."""
    side = side_below(parent, None)
    others = [owner for owner in owners if side is not None and (owner in PLAN["modules"]) != side]
    return [trip for _ in others if (trip := count_call(parent.operation, [[], []]))]


def count_call(operation: Operation, values: list[object]) -> RoundTrip | None:
    """Return the round trip of a call, if its request is in the half that makes them."""
    if not operation.running:
        return None
    is_cold = getpid() not in clients
    if is_cold:
        try:
            clients[getpid()] = run_in(None, connect)
        except Exception as error:
            clients[getpid()] = None
            failed("connect to the peer", error)

    # A request can make its first calls in several threads.
    with HALVES.lock:
        trial = operation.trial = operation.trial or Trial(is_cold)
        trial.calls += 1
    return RoundTrip(operation, values) if trial.is_split and trial.client else None


class RoundTrip:
    """The arguments and the result of a call. A failure spoils the trial, and never reaches the program."""

    def __init__(self, operation: Operation, values: list[object]) -> None:
        now = clock()
        self.trial = cast(Any, operation.trial)
        self.values = None
        with self:
            copy = Copy()
            self.values = copy.of(values)
            self.trial.partial_calls += copy.is_partial
        operation.overhead += clock() - now

    def __enter__(self) -> None:
        self.outer = CURRENT.get()
        CURRENT.set(None)

    def __exit__(self, error_type: Any, *_: object) -> bool:
        CURRENT.set(self.outer)
        if not error_type:
            return False

        self.trial.has_failed = True
        # A cancellation or an interrupt is meant for the program.
        is_own = issubclass(error_type, Exception)
        if is_own:
            log_once(warning=f"A rehearsed call failed with {error_type.__name__}, so its request is left out.")
        return is_own

    def make(self) -> None:
        with self:
            self.trial.library = self.trial.client.name
            self.trial.blocking_calls += is_in_task()
            if PLAN["round_trip_ms"]:
                sleep(PLAN["round_trip_ms"] / 1e3)
            sent = self.trial.client.call(self.values)
            self.trial.bytes += sent

    async def make_async(self) -> None:
        if not is_in_task():
            return self.make()
        with self:
            self.trial.library = self.trial.client.async_name
            if PLAN["round_trip_ms"]:
                await sys.modules["asyncio"].sleep(PLAN["round_trip_ms"] / 1e3)
            sent = await self.trial.client.call_async(self.values)
            self.trial.bytes += sent


def is_in_task() -> bool:
    with suppress(RuntimeError):
        return sys.modules["asyncio"].current_task() is not None
    return False
