"""The component: passes each HTTP request to the application."""

from service import create_app
from wit_world import exports
from wit_world.imports.http_types import IncomingRequest, ResponseOutparam
from wsgi import serve

app = create_app()

# Flask loads some modules at the first request. This one happens during the build, because the component has no files.
app.test_client().get("/no-such-page")


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        serve(app, request, response_out)
