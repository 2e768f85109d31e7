"""Really split and merge applications, and compare that with Cleave's rehearsals and estimates.

An application is a folder with `application.json`. It serves `/health` on the port PORT. If OTEL_SERVICE_NAME is
`store`, it serves its paths, and calls its module at MODULE_URL if that is set; its path `/other` makes one small call
to OTHER_URL. With any other name, it serves the module. With TRACE_FILE, it writes its spans there at SIGINT.

All forms run at once, and take turns. The machine must be idle otherwise. The exit code is 1 if a limit is missed.
"""

import argparse
import gzip
import json
import signal
import subprocess
import sys
from collections import defaultdict
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from services import Application, start_all

TURNS, REQUESTS_PER_TURN = 12, 10
FORMS = ["one", "two", "traced-one", "traced-two", "recorded", "rehearsed"]
REHEARSAL_ERROR_MAX = 0.15
IN_RANGE_MIN = 0.8
RANGE_RATIO_MAX = 3


@dataclass
class Question:
    kind: str
    traces: str
    # The forms before and after the change.
    before: str
    after: str


REHEARSAL = Question("rehearsal", "rehearsed", "one", "two")
ESTIMATES = [
    Question("split of a recording", "recorded", "one", "two"),
    Question("split of traces", "traced-one", "traced-one", "traced-two"),
    Question("merge", "traced-two", "traced-two", "traced-one"),
]


@dataclass
class Result:
    """Changes of the median in ns, without their signs. A missing answer has the range 0."""

    real: float
    lower: float
    upper: float

    def error(self) -> float:
        return (self.lower + self.upper) / 2 / self.real - 1

    def is_in_range(self) -> bool:
        return self.lower <= self.real <= self.upper


def measure(application: Application, cleave: str, folder: Path) -> None:
    times: dict[str, dict[str, list[int]]] = {form: defaultdict(list) for form in FORMS}
    with ExitStack() as stack:
        services = start_all(stack, application, cleave, folder)
        for _ in range(TURNS):
            for path, clients in application.clients.items():
                for form in FORMS:
                    count = REQUESTS_PER_TURN * (2 if form == "rehearsed" else 1)
                    times[form][path] += services[f"{form}/store"].send_at_once(path, count, clients)

            services["traced-one/store"].send("/other", REQUESTS_PER_TURN)
            for service in services.values():
                service.send("/health", 1)

    medians = {form: {path: round(median(ns)) for path, ns in paths.items()} for form, paths in times.items()}
    (folder / "p50_ns.json").write_text(json.dumps(medians, indent=2) + "\n")


def answers(question: Question, module: str, cleave: str, folder: Path) -> dict[str, list[float]]:
    """The ends of Cleave's answer for each path."""
    if question is REHEARSAL:
        rows = json.loads((folder / "rehearsed/store.out").read_text())["operations"]
        return {path_of(row): [row["difference"] or 0] * 2 for row in rows}

    change = ["--merge", f"store,{module}"] if question.kind == "merge" else ["--split", module]
    report = subprocess.check_output([cleave, "predict", "--json", "--traces", folder / question.traces, *change])
    rows = json.loads(report)["operations"]
    return {path_of(row): sorted(map(abs, row["change_ns"].values())) for row in rows if "change_ns" in row}


def path_of(row: dict[str, Any]) -> str:
    return "/" + str(row["name"]).removeprefix("GET ").removeprefix("/")


def compare(question: Question, application: Application, cleave: str, folder: Path) -> list[Result]:
    medians = json.loads((folder / "p50_ns.json").read_text())
    found = answers(question, application.module, cleave, folder)
    results = []
    for path in application.clients:
        result = Result(abs(medians[question.after][path] - medians[question.before][path]), *found.get(path, [0, 0]))
        mark = "" if question is REHEARSAL or result.is_in_range() else "  outside"
        print(
            f"{folder.name:14}{question.kind:22}{path:13}real {result.real / 1e6:6.2f} ms, "
            f"Cleave {result.lower / 1e6:6.2f} to {result.upper / 1e6:6.2f} ms  {result.error():+5.0%}{mark}",
            flush=True,
        )
        results.append(result)
    return results


def meets_limits(kind: str, results: list[Result]) -> bool:
    errors = [abs(result.error()) for result in results]
    print(f"{kind}: median error {median(errors):.0%}, worst {max(errors):.0%}")
    if kind == REHEARSAL.kind:
        return median(errors) <= REHEARSAL_ERROR_MAX

    hits = sum(result.is_in_range() for result in results)
    ratio = median(result.upper / max(result.lower, 1) for result in results)
    print(f"  {hits} of {len(results)} in range; in the median, the upper end is {ratio:.1f} times the lower")
    return hits >= IN_RANGE_MIN * len(results) and ratio <= RANGE_RATIO_MAX


def save(folder: Path, target: Path) -> None:
    """Keep the traces and the medians for the tests of `cleave-load-predict`."""
    target.mkdir(parents=True, exist_ok=True)
    (target / "p50_ns.json").write_bytes((folder / "p50_ns.json").read_bytes())
    for question in ESTIMATES:
        files = (folder / question.traces).rglob("[!.]*.json*")
        lines = [line for file in files for line in file.read_text().splitlines()]
        resources = [resource for line in lines for resource in json.loads(line)["resourceSpans"]]
        spans = [span for resource in resources for scope in resource["scopeSpans"] for span in scope["spans"]]

        # Random ids cannot be compressed. Those of spans need to be unique only within a trace.
        traces: dict[str, int] = {}
        ids: dict[str, dict[str, int]] = defaultdict(dict)
        for span in spans:
            known = ids[span["traceId"]]
            for key in filter(span.get, ["spanId", "parentSpanId"]):
                span[key] = f"{known.setdefault(span[key], len(known) + 1):016x}"
            span["traceId"] = f"{traces.setdefault(span['traceId'], len(traces) + 1):032x}"

        text = json.dumps({"resourceSpans": resources}, separators=(",", ":"))
        (target / f"{question.traces}.json.gz").write_bytes(gzip.compress(text.encode(), mtime=0))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cleave", type=Path)
    parser.add_argument("results", type=Path, help="a folder; the measurements that it has are not repeated")
    parser.add_argument("applications", type=Path, nargs="*", default=sorted(Path(__file__).parent.glob("*-shop")))
    parser.add_argument("--save", type=Path, metavar="FOLDER", help="write test data there")
    args = parser.parse_args()

    # A background job ignores SIGINT, and its services would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    cleave = str(args.cleave.resolve())
    results: dict[str, list[Result]] = defaultdict(list)
    for application in map(Application, args.applications):
        folder = args.results.resolve() / application.folder.name
        if not (folder / "p50_ns.json").exists():
            measure(application, cleave, folder)
        for question in [REHEARSAL, *ESTIMATES]:
            results[question.kind] += compare(question, application, cleave, folder)
        if args.save:
            save(folder, args.save / folder.name)

    return 0 if all([meets_limits(kind, found) for kind, found in results.items()]) else 1


if __name__ == "__main__":
    sys.exit(main())
