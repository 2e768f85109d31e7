"""Makes an operation of each request to a server of WSGI or ASGI."""

from __future__ import annotations

import sys
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any

from .hooks import Call, around, patch
from .operations import Operation
from .spans import clock, current


def running_request() -> Operation | None:
    span = current()
    return span.operation if span and span.operation.category == "request" else None


def request() -> AbstractContextManager[Operation]:
    """A framework joins the operation of its server. A test client has no server."""
    operation = running_request()
    return nullcontext(operation) if operation else Operation()


def name(operation: Operation, method: str, path: str) -> None:
    if not operation.method:
        operation.method = method
        operation.path = path


def call_wsgi(application: Call, environ: Any, start_response: Call) -> Any:
    def note_status(status: str, *args: Any, **kwargs: Any) -> Any:
        operation.status = int(status[:3]) if status[:3].isdecimal() else 200
        return start_response(status, *args, **kwargs)

    with request() as operation:
        name(operation, environ.get("REQUEST_METHOD", "GET"), environ.get("PATH_INFO", "/"))
        return application(environ, note_status)


async def call_asgi(application: Call, scope: Any, receive: Call, send: Call) -> Any:
    def note_response(message: Any) -> Any:
        operation.status = message.get("status", operation.status)
        if message.get("type") in ("http.response.body", "http.response.pathsend") and not message.get("more_body"):
            operation.answer()
        return send(message)

    if scope["type"] != "http":
        return await application(scope, receive, send)
    with Operation() as operation:
        name(operation, scope.get("method", "GET"), scope.get("path", "/"))
        return await application(scope, receive, note_response)


def serve(original: Call, /, *args: Any) -> Any:
    """Wraps a method that also sends the body, which may be a stream."""
    with Operation():
        return original(*args)


around("http.server:BaseHTTPRequestHandler.handle_one_request", "waitress.task:WSGITask.execute")(serve)


@around("http.server:BaseHTTPRequestHandler.parse_request")
def parse_request(original: Call, handler: Any) -> Any:
    valid = original(handler)
    if valid and (operation := running_request()):
        # Until now, the connection waited for a request.
        operation.start = operation.time(clock())
        operation.loaded_modules = len(sys.modules)
        name(operation, handler.command, handler.path)
    return valid


@around("http.server:BaseHTTPRequestHandler.send_response_only")
def send_response(original: Call, handler: Any, code: int, *args: Any, **kwargs: Any) -> Any:
    if operation := running_request():
        operation.status = code
    return original(handler, code, *args, **kwargs)


@around("wsgiref.handlers:BaseHandler.run")
def wsgiref(original: Call, handler: Any, application: Call) -> Any:
    with request():
        return original(handler, partial(call_wsgi, application))


@around("gunicorn.workers.base:Worker.load_wsgi")
def gunicorn(original: Call, worker: Any) -> None:
    original(worker)
    if hasattr(worker, "handle_request"):  # A worker for ASGI has none.
        patch(worker, "handle_request", serve)
        worker.wsgi = partial(call_wsgi, worker.wsgi)


@around("waitress.server:create_server")
def waitress(original: Call, application: Call, *args: Any, **kwargs: Any) -> Any:
    return original(partial(call_wsgi, application), *args, **kwargs)


@around("uvicorn.config:Config.load")
def uvicorn(original: Call, config: Any) -> None:
    original(config)
    # The task of a request may inherit the context of the one before, so it never joins an operation.
    config.loaded_app = partial(call_asgi, config.loaded_app)
