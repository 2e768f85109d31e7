"""Measures the bookshop as one process and as three, and writes the traces of both forms.

With `--cleave`, it also predicts each form from the traces of the other one, and fails if a prediction is wrong.
"""

import argparse
import json
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from modules import Message
from service import Caller, start_tracing

OPERATIONS = ["store.cart", "store.order"]
REQUEST: Message = {"books": [f"978-0-00-00000{number}" for number in range(6)]}
# The forms take turns, so that other work on the machine slows both of them alike.
REQUESTS_PER_TURN = 10
ERROR_MAX = 0.2

# The change that turns the other form into this one.
CHANGES = {
    "one": ("three", ["--merge", "store,pricing,shipping"]),
    "three": ("one", ["--split", "pricing,shipping", "--by", "code.namespace"]),
}

# Median latency in ms, by form and operation.
Medians = dict[tuple[str, str], float]


def start(processes: ExitStack, form: str, folder: Path) -> Caller:
    """Starts the processes of one form, and returns its customer."""

    def run(name: str, **ports: int) -> int:
        command = [sys.executable, "-B", str(Path(__file__).with_name("service.py")), name, f"{folder / name}.jsonl"]
        command += [f"{module}={port}" for module, port in ports.items()]
        process = processes.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert process.stdout is not None
        return int(process.stdout.readline())

    folder.mkdir(parents=True, exist_ok=True)
    # Payment is the service of another team, so it is remote in both forms.
    remote = {"payment": run("payment")}
    if form == "three":
        remote |= {"pricing": run("pricing"), "shipping": run("shipping")}
    return Caller(start_tracing("customer", folder / "customer.jsonl", processes), {"store": run("store", **remote)})


def measure(folder: Path, requests: int) -> Medians:
    """Sends one request at a time, and stops the time without the help of the traces."""
    times: dict[tuple[str, str], list[float]] = {(form, name): [] for form in CHANGES for name in OPERATIONS}
    with ExitStack() as processes:
        customers = {form: start(processes, form, folder / form) for form in CHANGES}
        for sent in range(0, requests, REQUESTS_PER_TURN):
            for form, customer in customers.items():
                for operation in OPERATIONS * min(REQUESTS_PER_TURN, requests - sent):
                    began = time.perf_counter()
                    customer.call(operation, REQUEST)
                    times[form, operation].append((time.perf_counter() - began) * 1e3)
    return {key: statistics.median(values) for key, values in times.items()}


def compare(cleave: str, folder: Path, measured: Medians) -> float:
    """Prints each prediction beside the measurement, and returns the largest error."""
    errors: list[float] = []
    print("\nfrom   to     operation      measured  predicted    error")
    for form, (source, change) in CHANGES.items():
        command = [cleave, "predict", "--traces", str(folder / source), *change, "--json"]
        report = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
        predictions = {operation["name"]: operation for operation in report["operations"]}
        for operation in OPERATIONS:
            predicted = predictions[f"POST /{operation}"]["predicted_ns"]["p50"] / 1e6
            truth = measured[form, operation]
            errors.append(predicted / truth - 1)
            print(f"{source:6} {form:6} {operation:12} {truth:7.2f} ms {predicted:7.2f} ms {errors[-1] * 100:+6.1f} %")
    return max(map(abs, errors))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="gets the traces, in the folders `one` and `three`")
    parser.add_argument("--requests", type=int, default=500, help="of each operation in each form (default: 500)")
    parser.add_argument("--cleave", metavar="PROGRAM", help="compare the predictions of this program")
    options = parser.parse_args()
    if options.requests < 30:
        parser.error("--requests must be at least 30, because a prediction needs that many")
    measured = measure(options.folder, options.requests)
    print("form   operation           p50")
    for (form, operation), p50 in measured.items():
        print(f"{form:6} {operation:12} {p50:7.2f} ms")
    if options.cleave and compare(options.cleave, options.folder, measured) > ERROR_MAX:
        sys.exit(f"error: a prediction is wrong by more than {ERROR_MAX:.0%}")


if __name__ == "__main__":
    main()
