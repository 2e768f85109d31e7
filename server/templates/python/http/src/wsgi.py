"""Serves a WSGI application (Flask, Bottle, Django) over `wasi:http`. Bodies are streamed in both directions."""

import io
import sys
from typing import Any
from urllib.parse import unquote_to_bytes

from componentize_py_types import Err, Ok
from wit_world.imports import http_types as http
from wit_world.imports.streams import StreamError_Closed

READ_BYTES_MAX = 64 * 1024


class ClientDisconnected(OSError):
    """The client does not read the rest of the response."""


class RequestBody(io.RawIOBase):
    """The body of a request. It is read when the application asks for it."""

    def __init__(self, request):
        self.request = request
        self.body = None
        self.stream = None

    def readable(self) -> bool:
        return True

    def readinto(self, buffer) -> int:
        if self.stream is None:
            self.body = self.request.consume()
            self.stream = self.body.stream()
        while True:
            try:
                data = self.stream.blocking_read(min(len(buffer), READ_BYTES_MAX))
            except Err as error:
                if isinstance(error.value, StreamError_Closed):
                    return 0
                raise OSError("the request ended too early") from error
            if data:
                buffer[: len(data)] = data
                return len(data)

    def release(self) -> None:
        """Release the stream before the body to which it belongs."""
        for resource in (self.stream, self.body):
            if resource is not None:
                resource.__exit__(None, None, None)


def serve(application, request, response_out) -> None:
    """Pass a request to the application and write its response."""
    body = RequestBody(request)
    response = Response(response_out)
    chunks = application(environment(request, body), response.start)
    try:
        for chunk in chunks:
            response.write(chunk)
        response.finish()
    except ClientDisconnected:
        pass
    finally:
        if hasattr(chunks, "close"):
            chunks.close()
        body.release()


def environment(request, body: RequestBody) -> dict:
    """Return the environment of PEP 3333."""
    path, _, query = (request.path_with_query() or "/").partition("?")
    authority = request.authority() or "localhost"
    host, _, port = authority.partition(":")
    environ: dict[str, Any] = {
        "REQUEST_METHOD": method(request.method()),
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote_to_bytes(path).decode("latin-1"),
        "QUERY_STRING": query,
        "SERVER_NAME": host,
        "SERVER_PORT": port or "80",
        "SERVER_PROTOCOL": "HTTP/1.1",
        "HTTP_HOST": authority,
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": "http",
        "wsgi.input": io.BufferedReader(body),
        "wsgi.input_terminated": True,
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": False,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }
    with request.headers() as headers:
        for name, value in headers.entries():
            key = name.upper().replace("-", "_")
            if key not in ("CONTENT_TYPE", "CONTENT_LENGTH"):
                key = f"HTTP_{key}"
            value = value.decode("latin-1")
            if key in environ and key != "HTTP_HOST":
                separator = "; " if key == "HTTP_COOKIE" else ", "
                value = environ[key] + separator + value
            environ[key] = value
    # Cleave removes this prefix from the path. Links that the application creates need it.
    environ["SCRIPT_NAME"] = environ.get("HTTP_X_FORWARDED_PREFIX", "").rstrip("/")
    return environ


def method(method) -> str:
    """Return the name of a method, which is a variant in WIT."""
    if isinstance(method, http.Method_Other):
        return method.value.upper()
    return type(method).__name__.removeprefix("Method_").upper()


class Response:
    """Writes a response. The status and the headers are sent with the first chunk."""

    def __init__(self, response_out):
        self.response_out = response_out
        self.status = None
        self.headers = []
        self.body = None
        self.stream = None

    def start(self, status, headers, exc_info=None):
        """Be the function `start_response` of PEP 3333."""
        if exc_info is not None and self.stream is not None:
            raise exc_info[1].with_traceback(exc_info[2])
        self.status = int(status.split(" ", 1)[0])
        self.headers = [(name, value.encode("latin-1")) for name, value in headers]
        return self.write

    def write(self, data: bytes) -> None:
        """Write as many bytes as the host accepts, and wait when it accepts none."""
        if not data:
            return
        self.send_head()
        offset = 0
        try:
            while offset < len(data):
                room = self.stream.check_write()
                if room == 0:
                    with self.stream.subscribe() as writable:
                        writable.block()
                    continue
                self.stream.write(data[offset : offset + room])
                offset += room
        except Err as error:
            raise ClientDisconnected from error

    def send_head(self) -> None:
        if self.stream is not None:
            return
        response = http.OutgoingResponse(http.Fields.from_list(self.headers))
        response.set_status_code(self.status)
        self.body = response.body()
        self.stream = self.body.write()
        http.ResponseOutparam.set(self.response_out, Ok(response))

    def finish(self) -> None:
        """End the body. Without this, the client sees an incomplete response."""
        self.send_head()
        try:
            self.stream.blocking_flush()
            self.stream.__exit__(None, None, None)
            http.OutgoingBody.finish(self.body, None)
        except Err as error:
            raise ClientDisconnected from error
