"""The catalog as a service."""

from fastapi import APIRouter
from pydantic import BaseModel

from catalog import books


class Columns(BaseModel):
    id: int
    title: str
    cents: int


routes = APIRouter()
routes.add_api_route("/price/{book}", books.price)
routes.add_api_route("/stock/{book}", books.stock)
routes.add_api_route("/index/{count}", books.index)
routes.add_api_route("/excerpt/{book}", books.excerpt)
routes.add_api_route("/newest/{count}", books.newest, response_model=list[Columns])
