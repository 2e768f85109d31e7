"""The web application."""

from collections.abc import Callable

from flask import Flask, Response, request


def create_app(greet: Callable[[str], str]) -> Flask:
    """Create the application with its routes. `greet` calls the other handler, and tests replace it."""
    app = Flask(__name__)

    @app.get("/")
    def index() -> Response:
        greeting = greet(request.args.get("name", ""))
        return Response(f"{greeting}\n", mimetype="text/plain")

    @app.errorhandler(ConnectionError)
    def unavailable(error: ConnectionError) -> Response:
        app.logger.error("greeter failed: %s", error)
        return Response("Try again later.\n", status=503, mimetype="text/plain")

    return app
