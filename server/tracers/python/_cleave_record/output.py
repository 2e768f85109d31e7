"""The settings of the recording, and the files that the tracer writes."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from os import close, urandom, write  # The program's tests may replace those in `os`.
from os import open as open_file

from .spans import Span, clock

FILE_BYTES_MAX = 8 << 20
EPOCH = time.time_ns() - clock()

with open(os.environ["CLEAVE_RECORD"], "rb") as file:
    SETTINGS = json.load(file)

encode = json.JSONEncoder().encode
quote: Callable[[str], str] = json.encoder.encode_basestring_ascii
logged: set[str] = set()


def append(name: str, line: str) -> None:
    # No file stays open, because a daemon closes descriptors that it does not know.
    descriptor = open_file(f"{SETTINGS['folder']}/{name}", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    try:
        write(descriptor, f"{line}\n".encode())
    finally:
        close(descriptor)


def log(**report: object) -> None:
    with suppress(OSError):
        append(".log", encode({"language": "python", **report}))


def log_once(**report: object) -> None:
    if (key := repr(report)) not in logged:
        logged.add(key)
        log(**report)


def failed(activity: str, error: Exception) -> None:
    # The message of an error may contain a value of the program.
    log_once(failed=f"cannot {activity}: {type(error).__name__}")


def attributes(values: Mapping[str, str | int | None]) -> str:
    """The items of an OTLP list of attributes, each after a comma, without those that are `None` or false."""
    items = []
    for key, value in values.items():
        if isinstance(value, str):
            items.append(f',{{"key":"{key}","value":{{"stringValue":{quote(value)}}}}}')
        elif value is True:
            items.append(f',{{"key":"{key}","value":{{"boolValue":true}}}}')
        elif value is not None and value is not False:
            items.append(f',{{"key":"{key}","value":{{"intValue":"{value}"}}}}')
    return "".join(items)


def attributes_of(span: Span) -> str:
    text = span.attributes
    if span.role or span.is_background:
        text += attributes({"record.role": span.role, "record.background": span.is_background})
    if span.calls > 1:
        text += attributes({"record.calls": span.calls, "record.total_ns": max(span.total_time, 0)})
    if span.measured_calls:
        # Most spans have these, and `attributes` takes longer.
        text += (
            f',{{"key":"record.argument_bytes","value":{{"intValue":"{span.argument_bytes // span.measured_calls}"}}}}'
            f',{{"key":"record.result_bytes","value":{{"intValue":"{span.result_bytes // span.measured_calls}"}}}}'
        )
        if span.text_bytes:
            text += attributes({"record.text_bytes": span.text_bytes // span.measured_calls})
        if span.not_data:
            text += attributes({"record.not_data": span.not_data})
    return text[1:]


LINE_START = (
    f'{{"resourceSpans":[{{"resource":{{"attributes":[{attributes({"service.name": SETTINGS["service"]})[1:]}]}},'
    '"scopeSpans":[{"scope":{"name":"cleave.record"},"spans":['
)


class Files:
    """The series of files of this process."""

    def __init__(self) -> None:
        self.begin()
        os.register_at_fork(after_in_child=self.begin)

    def begin(self) -> None:
        self.stem = f"{os.getpid()}-{urandom(4).hex()}"
        self.written = 0

    def write(self, spans: list[Span], now: int, has_failed: bool) -> None:
        """Write an operation as a line of OTLP. Spans that still run end `now`."""
        trace = urandom(16).hex()
        prefix = trace[:10]
        status = ',"status":{"code":2}' if has_failed else ""

        texts = []
        for span in spans:
            rest = f',"parentSpanId":"{prefix}{span.parent.number:06d}"' if span.parent else status
            texts.append(
                f'{{"traceId":"{trace}","spanId":"{prefix}{span.number:06d}","name":{span.name},"kind":{span.kind},'
                f'"startTimeUnixNano":"{span.start + EPOCH}","endTimeUnixNano":"{(span.end or now) + EPOCH}",'
                f'"attributes":[{attributes_of(span)}]{rest}}}'
            )

        line = LINE_START + ",".join(texts) + "]}]}]}"
        append(f"{self.stem}-{self.written // FILE_BYTES_MAX}.jsonl", line)
        self.written += len(line)


FILES = Files()
