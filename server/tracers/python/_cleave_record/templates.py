"""Finds the line of a template that a frame renders. Lazy relations let templates cause many statements."""

from __future__ import annotations

from functools import lru_cache
from os.path import realpath
from types import FrameType

from .output import attributes
from .project import locate


@lru_cache(maxsize=1024)
def project_file(path: str) -> str | None:
    source = locate(realpath(path))
    return source.file if source else None


def path_and_line(frame: FrameType) -> tuple[object, object]:
    if template := frame.f_globals.get("__jinja_template__"):
        return template.filename, template.get_corresponding_lineno(frame.f_lineno)
    if frame.f_code.co_name == "render_annotated":
        node = frame.f_locals.get("self")
        origin, token = getattr(node, "origin", None), getattr(node, "token", None)
        # A template from a string has no loader. A line that extends a template of a library names no data.
        if getattr(origin, "loader", None) and type(node).__name__ != "ExtendsNode":
            return getattr(origin, "name", None), getattr(token, "lineno", None)
    return None, None


def template_location(frame: FrameType) -> str:
    """The attributes of the place, if the frame renders a template of the project with Django or Jinja."""
    path, line = path_and_line(frame)
    if not (isinstance(path, str) and isinstance(line, int)) or path.startswith("<"):
        return ""

    file = project_file(path)
    if not file:
        return ""
    return attributes({"code.function.name": "template", "code.file.path": file, "code.line.number": line})
