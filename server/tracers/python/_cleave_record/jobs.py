"""Makes an operation of each job of Celery and RQ."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from functools import wraps
from typing import Any

from .hooks import Call, around
from .operations import Operation
from .spans import current


def job(name: object) -> AbstractContextManager[Operation | None]:
    span = current()
    # Without a worker, a job runs at once, and its caller waits for it.
    if span and span.operation.category != "test":
        return nullcontext()

    operation = Operation("job", f"job {name}")
    operation.phase = "view"
    return operation


@around("celery.app.trace:build_tracer")
def celery(original: Call, name: str, task: Any, /, *args: Any, **kwargs: Any) -> Any:
    trace = original(name, task, *args, **kwargs)

    @wraps(trace)
    def run(*args: Any, **kwargs: Any) -> Any:
        with job(name) as operation:
            outcome = trace(*args, **kwargs)
            if operation:
                operation.view = task.run
                # Celery returns a failure, and does not raise it.
                operation.status = 500 if getattr(outcome, "info", None) else 200
            return outcome

    return run


@around("rq.job:Job.perform")
def rq(original: Call, queued: Any) -> Any:
    with job(queued.func_name):
        return original(queued)
