"""Measure three bookshops as one process and as three, and check Cleave's predictions.

Run it with a Python that has requirements.txt. Node finds the packages of
package.json in node_modules beside this file, or through NODE_PATH.
It writes FOLDER/FRAMEWORK/{one,three}/SERVICE.json and FOLDER/FRAMEWORK/measured.json.
With --cleave, it exits with 1 if a measured change of p50 is outside of the
predicted range, or if the middle of a range is off by more than 30 %. The misses
that the manual names are printed, but do not count.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

COMMANDS = {
    "flask": [sys.executable, "-B", "-m", "flask_shop"],
    "express": ["node", "express_shop/main.js"],
    "fastapi": [sys.executable, "-B", "-m", "fastapi_shop"],
}
# The services of each form, in the order of their start.
FORMS = {
    "one": ["payment", "store"],
    "three": ["payment", "pricing", "catalog", "store"],
}
# The form that is traced, the form that is predicted, and the question.
QUESTIONS = [
    ("three", "one", ["--merge", "store,pricing,catalog"]),
    ("one", "three", ["--split", "pricing,catalog", "--by", "code.namespace"]),
]
# The spans of a module do not tell the size of its answer. In Express, the one call to
# `payment` costs several times as much as a call to `pricing`. The change of an order
# there is below 2 ms, and varies by half between runs.
KNOWN_MISSES = {
    ("flask", "GET /books", "--split"),
    ("fastapi", "GET /books", "--split"),
    ("express", "GET /books", "--split"),
    ("express", "GET /cart", "--split"),
    ("express", "POST /order", "--split"),
    ("express", "POST /order", "--merge"),
}
OPERATIONS = ["GET /cart", "GET /books", "POST /order"]
ORDER = json.dumps({"book": 41, "quantity": 2, "card": "test-card"}).encode()
# Requests per operation. Node needs more until its compiler has settled.
WARM_UP = {"flask": 30, "express": 300, "fastapi": 30}
TURN = 10
TOLERANCE = 0.3

Medians = dict[str, dict[str, int]]  # Nanoseconds by form and operation.


@dataclass
class Service:
    process: subprocess.Popen[bytes]
    connection: HTTPConnection

    def request(self, operation: str) -> int:
        """Send one request, and return its duration in nanoseconds."""
        method, path = operation.split()
        body = ORDER if method == "POST" else None
        headers = {"Content-Type": "application/json"} if body else {}
        start = time.perf_counter_ns()
        self.connection.request(method, path, body, headers)
        response = self.connection.getresponse()
        response.read()
        duration = time.perf_counter_ns() - start
        if response.status != 200:
            sys.exit(f"{operation} answered {response.status}")
        return duration

    def discard_spans(self) -> None:
        assert self.process.stdin
        self.process.stdin.write(b"\n")
        self.process.stdin.flush()


@contextmanager
def running(framework: str, form: str, folder: Path) -> Iterator[dict[str, Service]]:
    """Start the services of a form. They write their traces when the block ends."""
    folder.mkdir(parents=True, exist_ok=True)
    # Settings for proxies and for OpenTelemetry must not reach the services.
    inherited = os.environ.keys() & {"PATH", "NODE_PATH", "PYTHONPATH"}
    env = {key: os.environ[key] for key in inherited}
    services = {}
    with ExitStack() as stack:
        for name in FORMS[form]:
            env["OTEL_SERVICE_NAME"] = name
            env["TRACE_FILE"] = str(folder / f"{name}.json")
            process = subprocess.Popen(
                [*COMMANDS[framework], name],
                cwd=Path(__file__).parent,
                env=env,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
            stack.enter_context(process)
            assert process.stdout
            port = process.stdout.readline()
            if not port:
                sys.exit(f"{framework}: {name} did not start")
            env[f"{name.upper()}_URL"] = f"http://127.0.0.1:{int(port)}"
            # HTTPConnection keeps its connection and sets TCP_NODELAY.
            connection = HTTPConnection("127.0.0.1", int(port), timeout=30)
            services[name] = Service(process, stack.enter_context(closing(connection)))
        yield services
    if any(service.process.returncode for service in services.values()):
        sys.exit(f"{framework}: a service of form {form} failed")


def take_turns(forms: dict[str, dict[str, Service]], requests: int) -> Medians:
    """Send each operation to each form, one request at a time."""
    times: dict[str, dict[str, list[int]]] = {
        form: {operation: [] for operation in OPERATIONS} for form in forms
    }
    for done in range(0, requests, TURN):
        for operation in OPERATIONS:
            for form, services in forms.items():
                for _ in range(min(TURN, requests - done)):
                    times[form][operation].append(services["store"].request(operation))
        for services in forms.values():
            for service in services.values():
                service.request("GET /health")
    return {
        form: {name: round(statistics.median(ns)) for name, ns in operations.items()}
        for form, operations in times.items()
    }


def measure(framework: str, folder: Path, requests: int) -> Medians:
    with ExitStack() as stack:
        forms = {
            form: stack.enter_context(running(framework, form, folder / form))
            for form in FORMS
        }
        take_turns(forms, WARM_UP[framework])
        time.sleep(0.2)  # The last spans end after their answers.
        for services in forms.values():
            for service in services.values():
                service.discard_spans()
        time.sleep(0.2)
        medians = take_turns(forms, requests)
        time.sleep(0.2)
    report = json.dumps({"requests": requests, "p50_ns": medians}, indent=2)
    (folder / "measured.json").write_text(report + "\n", encoding="utf-8")
    for operation in OPERATIONS:
        p50s = (f"{form} {medians[form][operation] / 1e6:6.2f} ms" for form in FORMS)
        print(f"{framework:8}{operation:12}", *p50s, sep="  ", flush=True)
    return medians


def check(cleave: str, folder: Path, medians: Medians) -> bool:
    """Print each prediction beside its measurement, and return whether all hold."""
    good = True
    for before, after, question in QUESTIONS:
        command = [cleave, "predict", "--traces", str(folder / before), *question]
        report = json.loads(subprocess.check_output([*command, "--json"]))
        ranges = {o["name"]: o.get("change_ns") for o in report.get("operations", [])}
        for operation in OPERATIONS:
            measured = medians[after][operation] - medians[before][operation]
            holds, text = False, "no prediction"
            if change := ranges.get(operation):
                low, high = change["low"], change["high"]
                # A positive error means that the size of the change is overstated.
                error = (low + high) / 2 / (measured or 1) - 1
                holds = low <= measured <= high and abs(error) <= TOLERANCE
                text = (
                    f"predicted {low / 1e6:+6.2f} to {high / 1e6:+6.2f} ms"
                    f"  middle off by {error:+4.0%}"
                )
            is_known = (folder.name, operation, question[0]) in KNOWN_MISSES
            print(
                f"{folder.name:8}{operation:12}  {question[0]}"
                f"  measured {measured / 1e6:+6.2f} ms  {text}"
                f"  {'ok' if holds else 'known miss' if is_known else 'FAILED'}"
            )
            good &= holds or is_known
    return good


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    parser.add_argument("--only", choices=COMMANDS)
    parser.add_argument(
        "--requests", type=int, default=200, metavar="N", help="per operation and form"
    )
    parser.add_argument("--cleave", metavar="PROGRAM")
    args = parser.parse_args()
    if args.requests < 1:
        parser.error("--requests must be at least 1")
    good = True
    for framework in [args.only] if args.only else COMMANDS:
        folder = args.folder.resolve() / framework
        medians = measure(framework, folder, args.requests)
        if args.cleave:
            good &= check(args.cleave, folder, medians)
    return 0 if good else 1


if __name__ == "__main__":
    sys.exit(main())
