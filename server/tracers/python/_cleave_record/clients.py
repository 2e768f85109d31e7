"""Makes a span of each outgoing HTTP request, until the head of its response."""

from __future__ import annotations

from typing import Any

from .gaps import parent_of_client
from .hooks import Call, around
from .output import attributes, quote
from .spans import Span, clock


def begin(method: str, host: str, port: int) -> Span | None:
    now = clock()
    parent = parent_of_client()
    if not parent:
        return None
    facts = attributes({"http.request.method": str(method), "server.address": host, "server.port": port})
    span = parent.client(quote(str(method)), facts, now)
    # A request that cannot be sent never asks for its response.
    span.end = span.start
    span.operation.overhead += clock() - now
    return span


def end(span: Span | None) -> None:
    if span:
        span.end = span.operation.time(clock())


@around("http.client:HTTPConnection.putrequest")
def putrequest(original: Call, connection: Any, method: str, *args: Any, **kwargs: Any) -> Any:
    connection._cleave_span = begin(method, connection.host, connection.port)
    return original(connection, method, *args, **kwargs)


@around("http.client:HTTPConnection.getresponse")
def getresponse(original: Call, connection: Any) -> Any:
    try:
        return original(connection)
    finally:
        end(vars(connection).pop("_cleave_span", None))


def begin_httpx(request: Any) -> Span | None:
    url = request.url
    return begin(request.method, url.host, url.port or (443 if url.scheme == "https" else 80))


@around("httpx:HTTPTransport.handle_request")
def httpx(original: Call, transport: Any, request: Any) -> Any:
    span = begin_httpx(request)
    try:
        return original(transport, request)
    finally:
        end(span)


@around("httpx:AsyncHTTPTransport.handle_async_request")
async def httpx_async(original: Call, transport: Any, request: Any) -> Any:
    span = begin_httpx(request)
    try:
        return await original(transport, request)
    finally:
        end(span)
