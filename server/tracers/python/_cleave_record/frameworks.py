"""Learns from Flask, Django and Starlette the route and the view of a request, and when they call middleware."""

from __future__ import annotations

import re
import sys
from functools import lru_cache, partial
from typing import Any

from .hooks import Call, around
from .operations import Operation
from .output import quote
from .project import without_values
from .servers import call_asgi, call_wsgi, name, request, running_request
from .spans import CURRENT, INTERNAL, Span, clock, current

NAMED_GROUP = re.compile(r"\(\?P(<\w+>)(?:[^()]|\([^()]*\))*\)")
# Anchors, and the backslashes before signs.
PATTERN_SYNTAX = re.compile(r"(?<!\[)\^|\$|\\Z|\\(?=\W)")


def begin_middleware() -> None:
    if operation := running_request():
        operation.phase = "middleware"


class Dispatch:
    """Surrounds the framework's call of a view. Middleware is still on the stack, but is not the caller."""

    span: Span | None = None

    def __enter__(self) -> None:
        self.operation = running_request()
        parent = current()
        if not self.operation or not parent:
            return

        self.operation.phase = "view"
        if parent.function:
            for above in parent.with_ancestors():
                if above.function:
                    above.role = "middleware"
                    above.measured_calls = 0
            self.span = parent.child(INTERNAL, quote("dispatch"), "", clock())
            self.span.role = "framework"
            CURRENT.set(self.span)

    def __exit__(self, *_: object) -> None:
        if self.operation:
            self.operation.phase = "middleware"
        if self.span:
            self.span.end = self.span.end or self.span.operation.time(clock())
            CURRENT.set(self.span.parent)


@around("flask.app:Flask.dispatch_request", "django.core.handlers.base:BaseHandler._get_response")
def dispatch(original: Call, /, *args: Any) -> Any:
    with Dispatch():
        return original(*args)


@around("django.core.handlers.base:BaseHandler._get_response_async")
async def dispatch_async(original: Call, /, *args: Any) -> Any:
    with Dispatch():
        return await original(*args)


@around("werkzeug.wsgi:ClosingIterator.close", "django.http.response:HttpResponseBase.close")
def close(original: Call, response: Any) -> Any:
    """A server closes a response after it has sent it. Frameworks then run callbacks."""
    operation = running_request()
    if operation and operation.status and current() is operation:
        operation.answer()
    return original(response)


@around("flask.app:Flask.wsgi_app")
def flask(original: Call, application: Any, environ: Any, start_response: Call) -> Any:
    with request():
        begin_middleware()
        return call_wsgi(partial(original, application), environ, start_response)


@around("flask.app:Flask.full_dispatch_request")
def flask_route(original: Call, application: Any, /, *args: Any) -> Any:
    rule = sys.modules["flask"].request.url_rule
    if (operation := running_request()) and rule and not operation.route:
        operation.route = rule.rule
        operation.view = application.view_functions.get(rule.endpoint)
    return original(application, *args)


@lru_cache(maxsize=1024)
def django_route(pattern: str) -> str:
    return "/" + PATTERN_SYNTAX.sub("", NAMED_GROUP.sub(r"\1", pattern))


def begin_django(operation: Operation, incoming: Any) -> None:
    begin_middleware()
    operation.find_view = lambda: incoming.resolver_match and incoming.resolver_match.func


def describe_django(operation: Operation, incoming: Any, response: Any) -> Any:
    if match := incoming.resolver_match:
        operation.route = django_route(match.route or "")
        operation.view = match.func
    name(operation, incoming.method, incoming.path)
    operation.status = response.status_code
    return response


@around("django.core.handlers.base:BaseHandler.get_response")
def django(original: Call, handler: Any, incoming: Any) -> Any:
    with request() as operation:
        begin_django(operation, incoming)
        return describe_django(operation, incoming, original(handler, incoming))


@around("django.core.handlers.base:BaseHandler.get_response_async")
async def django_async(original: Call, handler: Any, incoming: Any) -> Any:
    with request() as operation:
        begin_django(operation, incoming)
        return describe_django(operation, incoming, await original(handler, incoming))


@around("starlette.applications:Starlette.__call__")
def starlette(original: Call, application: Any, scope: Any, receive: Call, send: Call) -> Any:
    def run(*args: Any) -> Any:
        begin_middleware()
        return original(application, *args)

    # The task of a request may inherit the context of the one before, whose background work still runs.
    operation = running_request()
    if operation and not operation.is_answered:
        return run(scope, receive, send)
    return call_asgi(run, scope, receive, send)


def starlette_route(scope: Any, route: str) -> str:
    """A route does not know below which prefix it is mounted."""
    parameters = scope.get("path_params", {})
    rest = sum(str(value).count("/") for key, value in parameters.items() if f"{{{key}:path}}" in route)
    prefix = scope.get("path", "/").rsplit("/", route.count("/") + rest)[0]

    keys = {str(value): key for key, value in parameters.items() if f"{{{key}" not in route}
    parts = [f"{{{keys[part]}}}" if part and part in keys else without_values(part) for part in prefix.split("/")]
    return "/".join(parts) + route


@around("starlette.routing:Router.__call__")
async def starlette_dispatch(original: Call, router: Any, scope: Any, receive: Call, send: Call) -> Any:
    if operation := running_request():
        operation.find_view = lambda: scope.get("endpoint")
    try:
        with Dispatch():
            return await original(router, scope, receive, send)
    finally:
        # A mounted application has no methods.
        if operation and not operation.route and hasattr(scope.get("route"), "methods"):
            operation.route = starlette_route(scope, scope["route"].path)
            operation.view = scope.get("endpoint")
