"""The component: passes each HTTP request to Django."""

from cleave.wsgi import serve
from django.core.wsgi import get_wsgi_application
from wit_world import exports
from wit_world.imports.http_types import IncomingRequest, ResponseOutparam

app = get_wsgi_application()


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        serve(app, request, response_out)
