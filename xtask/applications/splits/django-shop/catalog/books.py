"""The module that is split off."""

import time
from typing import Any

from django.db import connection, models

__all__ = ["price", "stock", "index", "excerpt", "newest"]


class Book(models.Model):
    title = models.TextField()
    cents = models.IntegerField()

    class Meta:
        app_label = "catalog"


with connection.schema_editor() as editor:
    editor.create_model(Book)
Book.objects.bulk_create(Book(title=f"Volume {number}", cents=500 + number) for number in range(40))

INDEX = [{"book": number, "title": f"Volume {number}", "tags": ["new", "used"], "stars": 4.5} for number in range(1500)]
EXCERPT = "It was the first page of a long book. " * 8000


def price(book: int) -> dict[str, int]:
    return {"book": book, "cents": 500 + book}


def stock(book: int) -> dict[str, int]:
    time.sleep(0.004)  # A query to another system.
    return {"book": book, "copies": 3}


def index(count: int) -> list[dict[str, Any]]:
    return INDEX[:count]


def excerpt(book: int) -> str:
    return EXCERPT


def newest(count: int) -> list[Book]:
    return list(Book.objects.order_by("-id")[:count])
