"""Record a shop, really split its module `pricing` off, and check Cleave's prediction.

Run it with a Python that has requirements.txt. The recording goes to FOLDER.
It exits with 1 if the calls per request differ, if a measured change of p50 is outside of the
predicted range, or if the middle of a range is off by more than 25 %.
"""

import argparse
import json
import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

SERVE = [sys.executable, "-B", "serve.py"]
# Both services have the code of `database`, so it counts for its caller.
MODULES = "shop/catalog.py,shop/orders.py,shop/pricing.py,shop/web.py"
OPERATIONS = ["GET /cart", "GET /books", "POST /order"]
ORDER = json.dumps({"book": 41, "quantity": 2}).encode()
TURN = 10
TOLERANCE = 0.25


@contextmanager
def running(*command: str) -> Iterator[int]:
    """Start a server and give its port. It ends as by Ctrl-C."""
    # Settings for proxies must not reach the services.
    env = {"PATH": os.environ["PATH"]}
    with subprocess.Popen(
        command, cwd=Path(__file__).parent, env=env, stdout=subprocess.PIPE, process_group=0
    ) as child:
        assert child.stdout
        try:
            yield int(child.stdout.readline() or sys.exit(f"{command[0]} did not start"))
        finally:
            os.killpg(child.pid, signal.SIGINT)
            child.communicate()


def send(port: int, operation: str) -> bytes:
    method, path = operation.split()
    with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request(method, path, ORDER if method == "POST" else None, {"Content-Type": "application/json"})
        response = connection.getresponse()
        if response.status != 200:
            sys.exit(f"{operation} answered {response.status}")
        return response.read()


def take_turns(ports: list[int], turns: int) -> dict[str, list[float]]:
    """The p50 of each operation and server in nanoseconds, with one request at a time."""
    times: dict[str, list[list[int]]] = {operation: [[] for _ in ports] for operation in OPERATIONS}
    for _ in range(turns):
        for operation, series in times.items():
            for port, durations in zip(ports, series, strict=True):
                for _ in range(TURN):
                    start = time.perf_counter_ns()
                    send(port, operation)
                    durations.append(time.perf_counter_ns() - start)
    return {operation: [statistics.median(each) for each in series] for operation, series in times.items()}


def measure(turns: int) -> tuple[dict[str, float], float]:
    """The change of each operation's p50, and the calls per request."""
    with running(*SERVE, "shop") as whole, running(*SERVE, "pricing") as pricing:
        with running(*SERVE, "shop", str(pricing)) as split:
            for operation in OPERATIONS:
                assert send(whole, operation) == send(split, operation)
            calls = int(send(pricing, "GET /calls")) / len(OPERATIONS)
            medians = take_turns([whole, split], turns)
    return {operation: after - before for operation, (before, after) in medians.items()}, calls


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    parser.add_argument("--cleave", metavar="PROGRAM", required=True)
    parser.add_argument("--turns", type=int, default=20, metavar="N", help=f"of {TURN} requests per operation and form")
    args = parser.parse_args()
    folder = str(args.folder.resolve())
    cleave = os.path.abspath(args.cleave) if os.sep in args.cleave else args.cleave
    with running(cleave, "record", "--modules", MODULES, "--output", folder, "--", *SERVE, "shop") as port:
        take_turns([port], args.turns)
        time.sleep(0.2)  # An operation ends after its answer.
    measured, calls = measure(args.turns)
    report = json.loads(
        subprocess.check_output([cleave, "predict", "--traces", folder, "--split", "pricing", "--json"])
    )
    ranges = {operation["name"]: operation["change_ns"] for operation in report["operations"]}
    good = True
    for operation, change in measured.items():
        low, high = ranges[operation]["low"], ranges[operation]["high"]
        error = (low + high) / 2 / change - 1
        holds = low <= change <= high and abs(error) <= TOLERANCE
        good &= holds
        print(
            f"{operation:12}  measured {change / 1e6:+6.2f} ms  predicted {low / 1e6:+6.2f} to {high / 1e6:+6.2f} ms"
            f"  middle off by {error:+4.0%}  {'ok' if holds else 'FAILED'}"
        )
    predicted = sum(edge["calls_per_request"] for edge in report["edges"] if edge["callee"] == "pricing")
    print(f"Calls per request: measured {calls:.3f}, predicted {predicted:.3f}")
    return 0 if good and abs(calls - predicted) < 0.01 else 1


if __name__ == "__main__":
    sys.exit(main())
