"""The web application."""

from flask import Flask, Response, request


def create_app() -> Flask:
    """Create the application with its routes."""
    app = Flask(__name__)

    @app.get("/")
    def index() -> Response:
        name = request.args.get("name", "stranger")
        return Response(f"Hello, {name}!\n", mimetype="text/plain")

    @app.post("/echo")
    def echo() -> Response:
        return Response(request.get_data(), mimetype="text/plain")

    return app
