"""One process of the bookshop: `service.py NAME TRACE_FILE [MODULE=PORT ...]`.

It calls the listed modules by HTTP, and runs all others itself. It prints its port, and ends with its standard input.
"""

import json
import sys
import threading
from contextlib import ExitStack
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from modules import FUNCTIONS, Message
from opentelemetry import propagate
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
from opentelemetry.trace import SpanKind, Tracer

# Spans wait until the process ends, because writing them would disturb the requests that are measured.
SPANS_MAX = 1_000_000


def start_tracing(service: str, file: Path, at_end: ExitStack) -> Tracer:
    """Returns a tracer that writes one span per line to the file."""
    out = at_end.enter_context(file.open("w"))
    exporter = ConsoleSpanExporter(out=out, formatter=lambda span: span.to_json(indent=None) + "\n")
    provider = TracerProvider(resource=Resource.create({"service.name": service}))
    at_end.callback(provider.shutdown)
    provider.add_span_processor(
        BatchSpanProcessor(
            exporter, max_queue_size=SPANS_MAX, max_export_batch_size=SPANS_MAX, schedule_delay_millis=3_600_000
        )
    )
    return provider.get_tracer("bookshop")


class Caller:
    """Calls functions, in this process or in another one. Only one thread may use it."""

    def __init__(self, tracer: Tracer, ports: dict[str, int]) -> None:
        self.tracer = tracer
        self.connections = {module: HTTPConnection("127.0.0.1", port, timeout=30) for module, port in ports.items()}

    def call(self, function: str, request: Message) -> Message:
        module = function.split(".")[0]
        if module in self.connections:
            return self.post(self.connections[module], function, request)
        with self.tracer.start_as_current_span(function, attributes={"code.namespace": module}):
            return FUNCTIONS[function](self.call, request)

    def post(self, connection: HTTPConnection, function: str, request: Message) -> Message:
        with self.tracer.start_as_current_span(f"POST /{function}", kind=SpanKind.CLIENT):
            headers = {"content-type": "application/json"}
            propagate.inject(headers)
            connection.request("POST", f"/{function}", json.dumps(request).encode(), headers)
            reply: Message = json.load(connection.getresponse())
            return reply


def serve(tracer: Tracer, ports: dict[str, int]) -> None:
    class Connection(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        # The head and the body of a response are sent together.
        wbufsize = -1

        def setup(self) -> None:
            super().setup()
            self.caller = Caller(tracer, ports)

        def do_POST(self) -> None:
            request = json.loads(self.rfile.read(int(self.headers["content-length"])))
            parent = propagate.extract(dict(self.headers))
            with tracer.start_as_current_span(f"POST {self.path}", parent, SpanKind.SERVER):
                reply = self.caller.call(self.path[1:], request)
            body = json.dumps(reply).encode()
            self.send_response(200)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Connection)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print(server.server_port, flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    name, file, *remote = sys.argv[1:]
    pairs = (argument.split("=") for argument in remote)
    with ExitStack() as at_end:
        serve(start_tracing(name, Path(file), at_end), {module: int(port) for module, port in pairs})
