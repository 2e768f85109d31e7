"""The means to hook a library, and the hooks that carry the current span to other threads and greenlets."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import Context
from functools import partial, wraps
from typing import Any

from .spans import CURRENT, Span, current

Call = Callable[..., Any]

# What to do with a library's module, by its name, after it is imported.
HOOKS: dict[str, list[Call]] = {}


def patch(owner: Any, name: str, wrapper: Call) -> None:
    """Replace a function by `wrapper`, which gets the original as its first argument."""
    original = getattr(owner, name)

    def call(*args: Any, **kwargs: Any) -> Any:
        return wrapper(original, *args, **kwargs)

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await wrapper(original, *args, **kwargs)

    # Servers tell ASGI from WSGI by this flag. Importing `inspect` for it would slow each start.
    is_coroutine = hasattr(original, "__code__") and original.__code__.co_flags & 0x80
    setattr(owner, name, wraps(original)(call_async if is_coroutine else call))


def around(*targets: str) -> Callable[[Call], Call]:
    """Patch each `module:function` or `module:Class.method` when its module is imported."""

    def install(path: str, wrapper: Call, module: Any) -> None:
        owner, _, name = path.rpartition(".")
        patch(getattr(module, owner) if owner else module, name, wrapper)

    def register(wrapper: Call) -> Call:
        for target in targets:
            module, path = target.split(":")
            HOOKS.setdefault(module, []).append(partial(install, path, wrapper))
        return wrapper

    return register


def run_in(span: Span | None, function: Call, /, *args: Any, **kwargs: Any) -> Any:
    token = CURRENT.set(span)
    try:
        return function(*args, **kwargs)
    finally:
        CURRENT.reset(token)


@around("concurrent.futures.thread:_WorkItem.__init__", "threading:Thread.start")
def carry_to_thread(original: Call, work: Any, /, *args: Any, **kwargs: Any) -> Any:
    # Work without a span must not get the one in which the thread of its pool was started.
    if (span := current()) or args:
        run = work.run

        def run_once(*args: Any) -> Any:
            vars(work).pop("run", None)
            return run_in(span, run, *args)

        work.run = run_once
    return original(work, *args, **kwargs)


@around("aiosqlite.core:Connection._execute")
def carry_to_aiosqlite(original: Call, connection: Any, /, *args: Any, **kwargs: Any) -> Any:
    return original(connection, run_in, current(), *args, **kwargs)


def carry_to_greenlet(greenlet: Any) -> None:
    # A new greenlet has an empty context, and the program's own variables must stay so.
    if (span := current()) and greenlet.gr_context is None:
        greenlet.gr_context = Context()
        greenlet.gr_context.run(CURRENT.set, span)


HOOKS["gevent"] = [lambda gevent: gevent.Greenlet.add_spawn_callback(carry_to_greenlet)]
