"""Runs an application in all its forms at once, and times its requests."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.client import HTTPConnection
from pathlib import Path

HOST = "127.0.0.1"
TIMEOUT_SECONDS = 120


class Application:
    def __init__(self, folder: Path) -> None:
        settings = json.loads((folder / "application.json").read_text())
        self.folder = folder
        self.command: list[str] = [sys.executable if word == "python" else word for word in settings["command"]]
        self.module: str = settings["module"]
        # The number of concurrent clients of each path.
        self.clients: dict[str, int] = settings["clients"]


class Service:
    """One process. Its standard output and its errors go to files beside `stem`."""

    def __init__(self, application: Application, stem: Path, prefix: list[str], variables: dict[str, str]) -> None:
        with socket.create_server((HOST, 0)) as free:
            self.port: int = free.getsockname()[1]
        self.url = f"http://{HOST}:{self.port}"
        self.errors = stem.with_suffix(".err")

        # Settings for proxies and for OpenTelemetry must not reach it.
        env = {key: os.environ[key] for key in os.environ.keys() & {"PATH", "NODE_PATH"}}
        env.update(variables, PORT=str(self.port), PYTHONPATH=str(Path(__file__).parent), PYTHONDONTWRITEBYTECODE="1")
        with stem.with_suffix(".out").open("w") as output, self.errors.open("w") as errors:
            command = [*prefix, *application.command]
            self.process = subprocess.Popen(command, cwd=application.folder, env=env, stdout=output, stderr=errors)

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while self.process.poll() is None and time.monotonic() < deadline:
            try:
                self.send("/health", 1)
                return
            except ConnectionError:
                time.sleep(0.1)
        sys.exit(f"a service did not start:\n{self.errors.read_text()}")

    def send(self, path: str, count: int) -> list[int]:
        """Return the nanoseconds of some requests in sequence."""
        connection = HTTPConnection(HOST, self.port, timeout=TIMEOUT_SECONDS)
        connection.connect()
        times = []
        for _ in range(count):
            start = time.perf_counter_ns()
            connection.request("GET", path)
            response = connection.getresponse()
            response.read()
            times.append(time.perf_counter_ns() - start)
            if response.status != 200:
                sys.exit(f"{path} answered {response.status}:\n{self.errors.read_text()}")
        connection.close()
        return times

    def send_at_once(self, path: str, count: int, clients: int) -> list[int]:
        with ThreadPoolExecutor(clients) as threads:
            return [ns for times in threads.map(self.send, [path] * clients, [count] * clients) for ns in times]

    def stop(self) -> None:
        self.process.send_signal(signal.SIGINT)
        try:
            self.process.wait(TIMEOUT_SECONDS)
        finally:
            self.process.kill()


def start_all(stack: ExitStack, application: Application, cleave: str, folder: Path) -> dict[str, Service]:
    """Return the services by `FORM/NAME`. Each form has a `store`, which gets the requests."""
    services = {}

    def start(form: str, name: str, *prefix: str, **variables: str) -> str:
        stem = folder / form / name
        stem.parent.mkdir(parents=True, exist_ok=True)
        if form.startswith("traced"):
            variables["TRACE_FILE"] = f"{stem}.json"
        service = Service(application, stem, list(prefix), {"OTEL_SERVICE_NAME": name, **variables})
        services[f"{form}/{name}"] = service
        stack.callback(service.stop)
        service.wait_until_ready()
        return service.url

    module = application.module
    start("one", "store")
    start("two", "store", MODULE_URL=start("two", module))
    start("traced-one", "store", OTHER_URL=start("traced-one", "other"))
    start("traced-two", "store", MODULE_URL=start("traced-two", module))
    start("recorded", "store", cleave, "record", "--output", str(folder / "recorded/recording"), "--")
    start("rehearsed", "store", cleave, "record", "--json", "--split", module, "--")
    return services
