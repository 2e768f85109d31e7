"""Starts one service of the shop. `measure.py` lists the variables."""

import os

import waitress
from django.conf import settings
from django.core.wsgi import get_wsgi_application

is_store = os.environ["OTEL_SERVICE_NAME"] == "store"
settings.configure(
    ROOT_URLCONF="store.urls" if is_store else "catalog.urls",
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "file:shop?mode=memory&cache=shared"}},
    MIDDLEWARE=[
        "django.middleware.security.SecurityMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.middleware.clickjacking.XFrameOptionsMiddleware",
    ],
)

if "TRACE_FILE" in os.environ:
    import tracing
    from opentelemetry.instrumentation.django import DjangoInstrumentor
    from opentelemetry.instrumentation.requests import RequestsInstrumentor
    from opentelemetry.instrumentation.threading import ThreadingInstrumentor

    for instrumentor in DjangoInstrumentor, RequestsInstrumentor, ThreadingInstrumentor:
        instrumentor().instrument()

application = get_wsgi_application()
if "TRACE_FILE" in os.environ and is_store:
    from catalog import books

    tracing.mark_module(books, "catalog")
waitress.serve(application, host="127.0.0.1", port=os.environ["PORT"], threads=8)
