"""The other end of measured and rehearsed calls: a server on loopback that decodes JSON and forgets it.

The arguments are the libraries that the recorded program uses. It prints its port and its name as JSON, and ends with
its standard input.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib import import_module
from typing import Any

HOST = "127.0.0.1"
THREADS = 8
IDLE_SECONDS = 3600
LIBRARIES = set(sys.argv[1:])

Serve = Callable[[socket.socket], None]
urlpatterns: list[Any] = []


def receive(body: bytes) -> dict[str, int]:
    return {"values": len(json.loads(body)) if body else 0}


def on_uvicorn(application: Any) -> tuple[str, Serve]:
    uvicorn = import_module("uvicorn")
    config = uvicorn.Config(application, log_level="critical", timeout_keep_alive=IDLE_SECONDS)
    return "uvicorn", lambda listener: uvicorn.Server(config).run([listener])


def on_gunicorn(application: Any, listener: socket.socket) -> None:
    def load_config(server: Any) -> None:
        server.cfg.set("bind", f"fd://{listener.fileno()}")
        server.cfg.set("threads", THREADS)
        server.cfg.set("keepalive", IDLE_SECONDS)
        # Its default path is also that of the program's own server.
        if "control_socket_disable" in server.cfg.settings:
            server.cfg.set("control_socket_disable", True)

    base = import_module("gunicorn.app.base").BaseApplication
    type("Peer", (base,), {"load_config": load_config, "load": lambda _: application})().run()


def on_wsgi(application: Any, development_server: Serve) -> tuple[str, Serve]:
    if "gunicorn" in LIBRARIES:
        return "gunicorn", lambda listener: on_gunicorn(application, listener)
    if "waitress" in LIBRARIES:
        serve = import_module("waitress").serve
        return "waitress", lambda listener: serve(application, sockets=[listener], channel_timeout=IDLE_SECONDS)
    return "its development server", development_server


def fastapi() -> tuple[str, Serve]:
    async def call(request: Any) -> Any:
        return receive(await request.body())

    library = import_module("fastapi")
    call.__annotations__ = {"request": library.Request}
    application = library.FastAPI()
    application.add_api_route("/", call, methods=["GET", "POST"])
    return on_uvicorn(application)


def starlette() -> tuple[str, Serve]:
    response = import_module("starlette.responses").JSONResponse

    async def call(request: Any) -> Any:
        return response(receive(await request.body()))

    route = import_module("starlette.routing").Route("/", call, methods=["GET", "POST"])
    return on_uvicorn(import_module("starlette.applications").Starlette(routes=[route]))


def flask() -> tuple[str, Serve]:
    library = import_module("flask")
    application = library.Flask("peer")
    application.route("/", methods=["GET", "POST"])(lambda: receive(library.request.get_data()))

    def develop(listener: socket.socket) -> None:
        serving = import_module("werkzeug.serving")
        serving.make_server(HOST, 0, application, threaded=True, fd=listener.fileno()).serve_forever()

    return on_wsgi(application, develop)


def django() -> tuple[str, Serve]:
    import_module("django.conf").settings.configure(
        ROOT_URLCONF=__name__,
        ALLOWED_HOSTS=[HOST],
        DATA_UPLOAD_MAX_MEMORY_SIZE=None,
        MIDDLEWARE=["django.middleware.security.SecurityMiddleware", "django.middleware.common.CommonMiddleware"],
    )
    response = import_module("django.http").JsonResponse
    urlpatterns.append(import_module("django.urls").path("", lambda request: response(receive(request.body))))
    if "uvicorn" in LIBRARIES:
        return on_uvicorn(import_module("django.core.asgi").get_asgi_application())
    application = import_module("django.core.wsgi").get_wsgi_application()

    def develop(listener: socket.socket) -> None:
        servers = import_module("django.core.servers.basehttp")
        server = servers.ThreadedWSGIServer((HOST, 0), servers.WSGIRequestHandler)
        server.set_app(application)
        server.socket = listener
        server.serve_forever()

    return on_wsgi(application, develop)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = json.dumps(receive(self.rfile.read(int(self.headers.get("Content-Length", 0))))).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST


def standard(listener: socket.socket) -> None:
    server = ThreadingHTTPServer((HOST, 0), Handler, bind_and_activate=False)
    server.socket = listener
    server.serve_forever()


def choose() -> tuple[str, Serve]:
    for framework, prepare in ("Django", django), ("FastAPI", fastapi), ("Flask", flask), ("Starlette", starlette):
        # Tests can use a framework without having its server.
        with suppress(ImportError):
            if framework.lower() in LIBRARIES:
                server, serve = prepare()
                return f"{framework} on {server}", serve
    return "http.server", standard


def end_with_input() -> None:
    os.read(0, 1)
    os.kill(os.getpid(), signal.SIGTERM)


def main() -> None:
    name, serve = choose()
    listener = socket.create_server((HOST, 0))
    # Connections inherit this. Without it, a response in two writes waits for 40 ms.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    print(json.dumps({"port": listener.getsockname()[1], "name": name}), flush=True)

    for stream in 1, 2:
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream)
    threading.Thread(target=end_with_input, daemon=True).start()
    serve(listener)


if __name__ == "__main__":
    main()
