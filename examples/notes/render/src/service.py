"""The web application: converts the text of a note to HTML."""

import html
import re

from flask import Flask, request


def create_app() -> Flask:
    app = Flask(__name__, static_folder=None)

    @app.post("/render")
    def render() -> dict[str, str | int]:
        text = request.get_json()["text"]
        marked = re.sub(r"\*([^*]+)\*", r"<em>\1</em>", html.escape(text))
        return {"html": f"<p>{marked}</p>", "words": len(text.split())}

    return app
