"""The pages. Each uses the catalog in another way."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from typing import Any

import httpx
from catalog import books
from fastapi import APIRouter

client = httpx.AsyncClient()
routes = APIRouter()


class Remote:
    def __init__(self, url: str) -> None:
        self.url = url

    def __getattr__(self, function: str) -> Callable[[int], Awaitable[Any]]:
        async def call(number: int) -> Any:
            return (await client.get(f"{self.url}/{function}/{number}")).json()

        return call


catalog: Any = Remote(os.environ["MODULE_URL"]) if "MODULE_URL" in os.environ else books


@routes.get("/one")
async def one() -> Any:
    return await catalog.price(7)


@routes.get("/loop")
async def loop() -> Any:
    return [await catalog.price(book) for book in range(10)]


@routes.get("/parallel")
async def parallel() -> Any:
    return await asyncio.gather(*map(catalog.stock, range(8)))


@routes.get("/rows")
async def rows() -> Any:
    return len(await catalog.index(1500))


@routes.get("/text")
async def text() -> Any:
    return len(await catalog.excerpt(7))


@routes.get("/entities")
async def entities() -> Any:
    return len(await catalog.newest(40))


@routes.get("/concurrent")
async def concurrent() -> Any:
    return [await catalog.stock(book) for book in range(2)]


@routes.get("/other")
async def other() -> Any:
    return await Remote(os.environ["OTHER_URL"]).price(7)
