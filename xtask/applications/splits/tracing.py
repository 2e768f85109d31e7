"""OpenTelemetry for the shops in Python. At its exit, a process writes its spans to TRACE_FILE."""

import atexit
import base64
import json
import os
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any

from google.protobuf.json_format import MessageToDict
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.common.trace_encoder import encode_spans
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

exporter = InMemorySpanExporter()
provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)


def mark_module(module: ModuleType, name: str) -> None:
    """Give each public function a span that names its module."""
    for function in module.__all__:
        span: Callable[..., Any] = trace.get_tracer("shop").start_as_current_span(function, attributes={"module": name})
        setattr(module, function, span(getattr(module, function)))


def hex_ids(fields: dict[str, Any]) -> dict[str, Any]:
    """OTLP JSON has ids in hexadecimal, where Protobuf's JSON has Base64."""
    for key in fields.keys() & {"traceId", "spanId", "parentSpanId"}:
        fields[key] = base64.b64decode(fields[key]).hex()
    return fields


@atexit.register
def write() -> None:
    text = json.dumps(MessageToDict(encode_spans(exporter.get_finished_spans()), use_integers_for_enums=True))
    Path(os.environ["TRACE_FILE"]).write_text(json.dumps(json.loads(text, object_hook=hex_ids)), encoding="utf-8")
