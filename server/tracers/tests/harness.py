"""Runs small programs with the Python tracer, and reads what it wrote.

`a.py`, `b.py`, `m.py` and the folder `c` are modules. Every value that a test marks has the word "secret".
"""

import json
import os
import subprocess
import sys
import tempfile
import textwrap
import unittest
from pathlib import Path

TRACER = Path(__file__).resolve().parents[1] / "python"
PRELUDE = """
import io, os, sys, wsgiref.handlers
SECRET = "secret"

def request(function, path="/", status="200 OK"):
    def application(environ, start_response):
        function()
        start_response(status, [])
        return [b""]
    environ = {"REQUEST_METHOD": "GET", "PATH_INFO": path, "SERVER_PROTOCOL": "HTTP/1.0"}
    wsgiref.handlers.SimpleHandler(io.BytesIO(), io.BytesIO(), sys.stderr, environ).run(application)
"""
CACHE = tempfile.TemporaryDirectory()
unittest.addModuleCleanup(CACHE.cleanup)


def flatten(line):
    """The spans of a line, with their attributes and the name of their parent as keys."""
    spans = json.loads(line)["resourceSpans"][0]["scopeSpans"][0]["spans"]
    names = {span["spanId"]: span["name"] for span in spans}
    for span in spans:
        span["parent"] = names[span["parentSpanId"]] if "parentSpanId" in span else None
        for attribute in span["attributes"]:
            ((kind, value),) = attribute["value"].items()
            span[attribute["key"]] = int(value) if kind == "intValue" else value
    return spans


def calls(spans):
    """`PARENT > NAME`, and what applies of `xCALLS`, the role and `background`."""

    def describe(span):
        count = "record.calls" in span and f"x{span['record.calls']}"
        marks = [count, span.get("record.role"), "record.background" in span and "background"]
        return " ".join([span["parent"], ">", span["name"], *filter(None, marks)])

    return [describe(span) for span in spans[1:]]


class TracerTest(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.root = Path(folder.name).resolve()
        self.output = self.root / "output"
        self.output.mkdir()

    def write(self, path, source):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(textwrap.dedent(source).lstrip("\n"))

    def run_python(self, *arguments, recorded=True):
        modules = [[str(self.root / path), path[0]] for path in ("a.py", "b.py", "m.py", "c")]
        settings = {"folder": str(self.output), "root": str(self.root), "service": "shop", "python": modules}
        self.write("settings.json", json.dumps({**settings, "skip": ["tests", "main"]}))

        env = {name: value for name, value in os.environ.items() if name.endswith("_PORT")}
        env.update(HOME=str(self.root), PYTHONPATH=str(self.root / "site"), PYTHONPYCACHEPREFIX=CACHE.name)
        if recorded:
            env["PYTHONPATH"] = f"{TRACER}{os.pathsep}{env['PYTHONPATH']}"
            env["CLEAVE_RECORD"] = str(self.root / "settings.json")
        command = [sys.executable, *arguments]
        return subprocess.run(command, cwd=self.root, env=env, capture_output=True, text=True, timeout=180)

    def record(self, main, code=0, **modules):
        """Run `main`, which is no part of the project, and return the spans of each operation."""
        for name, source in modules.items():
            self.write(f"{name}.py", source)
        self.write("main.py", PRELUDE + textwrap.dedent(main))

        self.result = self.run_python("main.py")
        self.assertEqual(self.result.returncode, code, self.result.stdout + self.result.stderr)
        self.assertEqual(self.reports("failed"), [])
        return self.operations()

    def operations(self):
        for path in self.output.iterdir():
            self.assertNotIn("secret", path.read_text().lower())
        self.text = "".join(path.read_text() for path in self.output.glob("*.jsonl"))
        return sorted(map(flatten, self.text.splitlines()), key=lambda spans: spans[0]["startTimeUnixNano"])

    def reports(self, key):
        lines = map(json.loads, (self.output / ".log").read_text().splitlines())
        return [line[key] for line in lines if key in line]
