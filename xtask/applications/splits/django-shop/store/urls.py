"""The pages. Each uses the catalog in another way."""

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import requests
from catalog import books
from django.http import HttpRequest, JsonResponse
from django.urls import path

session = requests.Session()
threads = ThreadPoolExecutor(8)


class Remote:
    def __init__(self, url: str) -> None:
        self.url = url

    def __getattr__(self, function: str) -> Callable[[int], Any]:
        return lambda number: session.get(f"{self.url}/{function}/{number}", timeout=10).json()


catalog: Any = Remote(os.environ["MODULE_URL"]) if "MODULE_URL" in os.environ else books
PAGES: dict[str, Callable[[], Any]] = {
    "one": lambda: catalog.price(7),
    "loop": lambda: [catalog.price(book) for book in range(10)],
    "parallel": lambda: list(threads.map(catalog.stock, range(8))),
    "rows": lambda: len(catalog.index(1500)),
    "text": lambda: len(catalog.excerpt(7)),
    "entities": lambda: len(catalog.newest(40)),
    "concurrent": lambda: [catalog.stock(book) for book in range(2)],
    "other": lambda: Remote(os.environ["OTHER_URL"]).price(7),
    "health": lambda: None,
}


def page(_request: HttpRequest, name: str) -> JsonResponse:
    return JsonResponse({"result": PAGES[name]()})


urlpatterns = [path(name, page, {"name": name}) for name in PAGES]
