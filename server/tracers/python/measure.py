"""Measures what a call with HTTP and JSON costs between two processes, by its size.

The arguments are the libraries that the recorded program used. It prints one line of JSON.
"""

from __future__ import annotations

import json
import os
import socket
import sys
import time
from collections.abc import Callable
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib import import_module
from importlib.util import find_spec
from statistics import median
from typing import Any

HOST = "127.0.0.1"
# The numbers of records in the arguments and again in the result, and the seconds for which they take turns. So a busy
# moment of the machine hits few calls of each size. The garbage of the largest would slow the others.
GROUPS = [([1, 10, 100, 1000], 2.0), ([10_000], 0.5)]
# The low cost is reduced by this share, because calls in a long loop are faster than the few of a turn.
MARGIN = 0.2


def fastapi(listener: socket.socket, library: str = "fastapi") -> None:
    responses = import_module("starlette.responses")

    async def echo(request: Any) -> Any:
        return responses.JSONResponse(await request.json())

    application = getattr(import_module(library), "FastAPI" if library == "fastapi" else "Starlette")()
    application.router.add_route("/", echo, methods=["POST"])
    uvicorn = import_module("uvicorn")
    uvicorn.Server(uvicorn.Config(application, log_level="critical")).run([listener])


def starlette(listener: socket.socket) -> None:
    fastapi(listener, "starlette.applications")


def flask(listener: socket.socket) -> None:
    library = import_module("flask")
    application = library.Flask("measure")
    application.route("/", methods=["POST"])(lambda: library.jsonify(library.request.get_json()))
    serving = import_module("werkzeug.serving")
    serving.make_server(HOST, 0, application, threaded=True, fd=listener.fileno()).serve_forever()


urlpatterns: list[Any] = []


def django(listener: socket.socket) -> None:
    import_module("django.conf").settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=[HOST])
    response = import_module("django.http").JsonResponse
    urlpatterns.append(import_module("django.urls").path("", lambda request: response(json.loads(request.body))))
    servers = import_module("django.core.servers.basehttp")
    server = servers.ThreadedWSGIServer((HOST, 0), servers.WSGIRequestHandler)
    server.set_app(import_module("django.core.wsgi").get_wsgi_application())
    server.socket = listener
    server.serve_forever()


class Echo(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = json.dumps(json.loads(self.rfile.read(int(self.headers["Content-Length"])))).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def standard(listener: socket.socket) -> None:
    server = ThreadingHTTPServer((HOST, 0), Echo, bind_and_activate=False)
    server.socket = listener
    server.serve_forever()


def client(libraries: list[str], port: int) -> tuple[str, Callable[[Any], Any]]:
    installed = sorted(filter(find_spec, ["requests", "httpx"]), key=lambda name: name not in libraries)
    if installed:
        name = installed[0]
        session = getattr(import_module(name), "Session" if name == "requests" else "Client")()
        return name, lambda value: session.post(f"http://{HOST}:{port}/", json=value, timeout=10).json()
    connection = HTTPConnection(HOST, port, timeout=10)

    def call(value: Any) -> Any:
        connection.request("POST", "/", json.dumps(value).encode(), {"Content-Type": "application/json"})
        return json.load(connection.getresponse())

    return "http.client", call


class Sample:
    """The times of calls with one size."""

    def __init__(self, call: Callable[[Any], Any], count: int) -> None:
        self.call = call
        self.value = {"items": [{"id": index, "name": f"item {index}", "price": 9.5} for index in range(count)]}
        self.repeats = 5 if count < 1000 else 1
        self.hot: list[int] = []
        self.cold: list[int] = []

    def timed(self) -> int:
        start = time.perf_counter_ns()
        self.call(self.value)
        return time.perf_counter_ns() - start

    def take_turn(self) -> None:
        self.hot += [self.timed() for _ in range(self.repeats)]
        # Other work and a pause let caches grow cold, and the server's core fall asleep.
        sorted(map(str, range(20_000)))
        time.sleep(0.005)
        self.cold.append(self.timed())

    def cost(self) -> list[int]:
        low = sorted(self.hot)[len(self.hot) // 10]
        high = sorted(self.cold)[(len(self.cold) - 1) * 3 // 4]
        return [2 * len(json.dumps(self.value)), int(low * (1 - MARGIN)), int(max(high, median(self.hot), low * 1.2))]


def costs(call: Callable[[Any], Any]) -> list[list[int]]:
    measured = []
    for counts, seconds in GROUPS:
        samples = [Sample(call, count) for count in counts]
        deadline = time.monotonic() + seconds
        while len(samples[0].cold) < 2 or time.monotonic() < deadline:
            for sample in samples:
                sample.take_turn()
        measured += [sample.cost() for sample in samples]
    return measured


def measure(framework: str, serve: Callable[[socket.socket], None], libraries: list[str]) -> str:
    with socket.create_server((HOST, 0)) as listener:
        # Connections inherit this. Without it, a response in two writes waits for 40 ms.
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        port = listener.getsockname()[1]
        server = os.fork()
        if not server:
            try:
                import_module("signal").alarm(30)  # It ends even if its parent is killed.
                for stream in 1, 2:
                    os.dup2(os.open(os.devnull, os.O_WRONLY), stream)
                serve(listener)
            finally:
                os._exit(1)
    try:
        name, call = client(libraries, port)
        for _ in range(20):
            call({})
        return json.dumps({"stack": f"{framework} and {name}", "costs": costs(call)})
    finally:
        os.kill(server, 9)
        os.waitpid(server, 0)


def main(libraries: list[str]) -> None:
    for variable in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[variable]
    for framework, serve in ("Django", django), ("FastAPI", fastapi), ("Flask", flask), ("Starlette", starlette):
        if framework.lower() in libraries:
            try:
                return print(measure(framework, serve, libraries))
            except Exception:  # It or its server is not installed.
                continue
    print(measure("http.server", standard, libraries))


if __name__ == "__main__":
    main(sys.argv[1:])
