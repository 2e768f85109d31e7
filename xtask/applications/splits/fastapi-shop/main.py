"""Starts one service of the shop. `measure.py` lists the variables."""

import os
from importlib import import_module

import uvicorn
from catalog import books
from fastapi import FastAPI

is_store = os.environ["OTEL_SERVICE_NAME"] == "store"
application = FastAPI()

if "TRACE_FILE" in os.environ:
    import tracing
    from opentelemetry.instrumentation.fastapi import FastAPIInstrumentor
    from opentelemetry.instrumentation.httpx import HTTPXClientInstrumentor

    HTTPXClientInstrumentor().instrument()
    FastAPIInstrumentor.instrument_app(application)
    if is_store:
        tracing.mark_module(books, "catalog")


@application.get("/health")
async def health() -> None:
    return None


application.include_router(import_module("store.routes" if is_store else "catalog.routes").routes)
uvicorn.run(application, host="127.0.0.1", port=int(os.environ["PORT"]), log_level="warning", timeout_keep_alive=600)
