from componentize_py_types import Err
from wit_world.imports import http_types as http
from wit_world.imports import outgoing_handler
from wit_world.imports.streams import StreamError_Closed


def send(method: str, host: str, path: str, headers: dict[str, str], data: bytes = b"") -> tuple[int, bytes]:
    """Return the status and the body of the response. A failed request raises `Err`."""
    request = http.OutgoingRequest(http.Fields.from_list([(name, text.encode()) for name, text in headers.items()]))
    request.set_method(getattr(http, f"Method_{method.capitalize()}")())
    request.set_scheme(http.Scheme_Http())
    request.set_authority(host)
    request.set_path_with_query(path)
    sent = request.body()
    with outgoing_handler.handle(request, None) as pending:
        with sent.write() as output:
            for start in range(0, len(data), 4096):
                output.blocking_write_and_flush(data[start : start + 4096])
        http.OutgoingBody.finish(sent, None)
        with pending.subscribe() as ready:
            ready.block()
        outcome = pending.get().value
        if isinstance(outcome, Err):
            raise outcome
    received = bytearray()
    with outcome.value as response, response.consume() as body, body.stream() as stream:
        try:
            while True:
                received += stream.blocking_read(65536)
        except Err as error:
            if not isinstance(error.value, StreamError_Closed):
                raise
        return response.status(), bytes(received)
