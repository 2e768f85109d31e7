"""`Client`: calls the peer with the HTTP library that the program would take. No proxy ever gets a value."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection
from http.client import HTTPConnection
from importlib import import_module
from importlib.util import find_spec
from typing import Any

HOST = "127.0.0.1"
HEADERS = {"Content-Type": "application/json"}
TIMEOUT_SECONDS = 30
CONNECTIONS_MAX = 256


def encode(values: object) -> tuple[str, bytes | None]:
    """The method and the body. The cheapest call has no values."""
    return ("GET", None) if values is None else ("POST", json.dumps(values, separators=(",", ":")).encode())


class Client:
    def __init__(self, port: int, libraries: Collection[str]) -> None:
        self.port = port
        self.url = f"http://{HOST}:{port}/"
        installed = [name for name in ("requests", "httpx") if find_spec(name)]
        self.name = min(installed, key=lambda name: name not in libraries, default="http.client")
        self.async_name = "httpx" if "httpx" in installed else self.name

        self.idle: list[HTTPConnection] = []
        self.by_loop: dict[asyncio.AbstractEventLoop, Any] = {}
        self.session: Any = None
        if self.name == "requests":
            self.session = import_module("requests").Session()
            self.session.mount("http://", import_module("requests.adapters").HTTPAdapter(pool_maxsize=CONNECTIONS_MAX))
        elif self.name == "httpx":
            self.session = self.httpx("Client")

    def httpx(self, cls: str) -> Any:
        # There is no TLS, and loading certificates takes long.
        return getattr(import_module("httpx"), cls)(trust_env=False, verify=False, timeout=TIMEOUT_SECONDS)

    def call(self, values: object) -> int:
        """Return the number of bytes that were sent."""
        method, body = encode(values)
        if self.name == "requests":
            direct = {f"http://{HOST}": ""}
            options = {"data": body, "headers": HEADERS, "proxies": direct, "timeout": TIMEOUT_SECONDS}
            response = self.session.request(method, self.url, **options).json()
        elif self.name == "httpx":
            response = self.session.request(method, self.url, content=body, headers=HEADERS).json()
        else:
            response = self.call_without_library(method, body)
        return size(body, response)

    def call_without_library(self, method: str, body: bytes | None) -> Any:
        try:
            connection = self.idle.pop()
        except IndexError:
            connection = HTTPConnection(HOST, self.port, timeout=TIMEOUT_SECONDS)

        connection.request(method, "/", body, HEADERS)
        response = json.load(connection.getresponse())
        self.idle.append(connection)
        return response

    async def call_async(self, values: object) -> int:
        if self.async_name != "httpx":
            return await asyncio.to_thread(self.call, values)

        loop = asyncio.get_running_loop()
        session = self.by_loop.get(loop)
        if not session:
            session = self.httpx("AsyncClient")
            others = {other: known for other, known in self.by_loop.items() if not other.is_closed()}
            self.by_loop = {**others, loop: session}

        method, body = encode(values)
        return size(body, (await session.request(method, self.url, content=body, headers=HEADERS)).json())


def size(body: bytes | None, response: Any) -> int:
    if "values" not in response:
        raise ConnectionError
    return len(body or b"")
