"""Decides why a function is called, if not simply by the function above it."""

from __future__ import annotations

from types import FrameType, FunctionType, MethodType
from typing import TYPE_CHECKING, Any

from . import OWN_FILE
from .functions import Function
from .project import SOURCES, Source, file_of_module, source_of
from .spans import Span

if TYPE_CHECKING:
    from .operations import Operation

# A wrapper or a signal passes a call on within so many frames. Behind more, the library makes calls of its own.
WRAPPER_FRAMES_MAX = 2
# They run what the program has given to a task or a thread.
SCHEDULERS = ("asyncio.", "anyio.", "asgiref.", "concurrent.", "threading")
DECORATORS_MAX = 20


def is_framework(span: Span | None) -> bool:
    return not span or not span.function or (span.role == "decorator" and is_framework(span.parent))


def role_of(parent: Span, function: Function, frame: FrameType) -> str | None:
    phase = parent.operation.phase
    if function.is_decorator:
        return "decorator"
    if is_framework(parent):
        # Which of these is the view is known only at the end.
        return "callback" if phase == "view" else phase

    if function.is_nested and any(above.source is function.source for above in parent.with_ancestors()):
        return "closure"
    if phase == "middleware" and passes_request_on(frame.f_back, function):
        return "middleware"
    return "callback" if library_frames(frame) > WRAPPER_FRAMES_MAX else None


def passes_request_on(caller: FrameType | None, function: Function) -> bool:
    """Middleware of Django and Starlette calls the next through the framework, and that of ASGI calls it directly."""
    module = str(caller.f_globals.get("__name__")) if caller else ""
    chains = ("django.core.handlers.", "django.utils.deprecation", "starlette.middleware.")
    return module.startswith(chains) or function.parameters == ["scope", "receive", "send"]


def library_frames(frame: FrameType) -> int:
    """The number of frames up to the project's code, as far as it matters."""
    count = 0
    caller = frame.f_back
    while caller and count <= WRAPPER_FRAMES_MAX and not SOURCES.get(caller.f_code.co_filename):
        if str(caller.f_globals.get("__name__")).startswith(SCHEDULERS):
            return 0
        count += caller.f_code.co_filename != OWN_FILE
        caller = caller.f_back
    return count


def unwrapped(view: Any) -> Any:
    """The function or the class that was written as a view."""
    for _ in range(DECORATORS_MAX):
        if isinstance(view, MethodType):
            view = view.__func__
        if not isinstance(view, FunctionType):
            return view if isinstance(view, type) else type(view)
        inner = vars(view).get("view_class") or vars(view).get("cls") or vars(view).get("__wrapped__")
        if inner is None:
            break
        view = inner
    return view


def source_of_view(view: Any) -> Source | None:
    view = unwrapped(view)
    code = getattr(view, "__code__", None)
    return source_of(code.co_filename if code else file_of_module(view.__module__))


def mark_view(operation: Operation) -> Source | None:
    """Give the span of the view its role, and return the file to which the operation belongs."""
    if not operation.phase:
        return None
    called = [span for span in operation.spans if span.role in ("callback", "decorator") and is_framework(span.parent)]

    if operation.view is None:
        code = None
        source = next((span.source for span in called if span.role == "callback"), None)
    else:
        code = getattr(unwrapped(operation.view), "__code__", None)
        source = source_of_view(operation.view)

    # A dependency or a decorator may be in the file of the view.
    own = [span for span in called if span.source is source]
    own.sort(key=lambda span: not span.function or span.function.code is not code)
    if own:
        own[0].role = "view"
    return source
