"""The catalog as a service."""

from typing import Any

from django.http import HttpRequest, JsonResponse
from django.urls import path

from catalog import books


def columns(book: books.Book) -> dict[str, Any]:
    return {"id": book.id, "title": book.title, "cents": book.cents}


def call(_request: HttpRequest, function: str, number: int) -> JsonResponse:
    return JsonResponse(getattr(books, function)(number), safe=False, json_dumps_params={"default": columns})


urlpatterns = [path(f"{function}/<int:number>", call, {"function": function}) for function in books.__all__]
urlpatterns.append(path("health", lambda _: JsonResponse({})))
