"""The only page, which calls the module `prices`."""

from django.http import HttpRequest, JsonResponse
from django.urls import path
from prices.totals import total_cents


def order(_request: HttpRequest) -> JsonResponse:
    return JsonResponse({"cents": total_cents(3)})


urlpatterns = [path("", order)]
