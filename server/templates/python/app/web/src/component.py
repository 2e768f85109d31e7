"""The component: passes each HTTP request to the application, and connects that with the handler `greeter`."""

from cleave.wsgi import serve
from componentize_py_types import Err
from service import create_app
from wit_world import exports
from wit_world.imports import greeter
from wit_world.imports.http_types import IncomingRequest, ResponseOutparam


def greet(name: str) -> str:
    try:
        return greeter.greet(name)
    except Err as error:
        raise ConnectionError(error.value) from error


app = create_app(greet)


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        serve(app, request, response_out)
