"""Notes who writes to a connection whose protocol has no hook, so that what is not seen does not count as absent."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from types import FrameType
from typing import Any

from .gaps import parent_of_client
from .hooks import Call, around
from .output import attributes, quote
from .project import SOURCES
from .spans import CURRENT, clock

# Their calls get spans of their own.
UNDERSTOOD = {"asyncpg", "http", "httpcore", "pymysql", "urllib3"}
# They only carry the bytes of a library above them.
TRANSPORTS = {"_cleave_record", "anyio", "asyncio", "gevent", "socket", "ssl"}

# The ports and paths to which the program has connected. Its other sockets are those of its clients.
dialled: set[object] = set()


def port_or_path(address: Any) -> object:
    return address[1] if isinstance(address, tuple) else os.fsdecode(address)


def calling_library() -> str | None:
    frame: FrameType | None = sys._getframe()
    while frame:
        module = str(frame.f_globals.get("__name__"))
        if module == "asyncio.events":  # The loop sends the rest of an earlier write.
            break
        if SOURCES.get(frame.f_code.co_filename):
            return "socket"
        if module.partition(".")[0] not in TRANSPORTS:
            return module.partition(".")[0]
        frame = frame.f_back
    return None


def note_write(peer: Any) -> None:
    """Add one span for all writes of the current one."""
    library = peer and calling_library()
    if not library or library in UNDERSTOOD or not (parent := parent_of_client()) or peer in parent.children:
        return

    address, port = peer[:2] if isinstance(peer, tuple) else (os.fsdecode(peer), None)
    facts = attributes({"server.address": address, "server.port": port, "record.unknown_protocol": library})
    span = parent.children[peer] = parent.client(quote("write"), facts, clock())
    span.end = span.start


@around(
    "socket:socket.connect", "socket:socket.connect_ex", "gevent.socket:socket.connect", "gevent.ssl:SSLSocket.connect"
)
def connect(original: Call, socket: Any, address: Any) -> Any:
    with suppress(TypeError, IndexError):  # The socket will refuse this address.
        dialled.add(port_or_path(address))
    return original(socket, address)


@around(
    "socket:socket.send",
    "socket:socket.sendall",
    "socket:socket.sendmsg",
    "ssl:SSLSocket.send",
    "gevent.socket:socket.send",
    "gevent.ssl:SSLSocket.send",
)
def send(original: Call, socket: Any, /, *args: Any, **kwargs: Any) -> Any:
    if dialled and CURRENT.get():
        with suppress(OSError):
            if port_or_path(peer := socket.getpeername()) in dialled:
                note_write(peer)
    return original(socket, *args, **kwargs)


@around("asyncio.streams:StreamWriter.write", "asyncio.streams:StreamWriter.writelines")
def write(original: Call, writer: Any, data: Any) -> Any:
    """With uvloop, streams use no socket of Python. A server writes its response outside of the project's code."""
    if (span := CURRENT.get()) and span.function and span.role != "middleware":
        note_write(writer.get_extra_info("peername"))
    return original(writer, data)
