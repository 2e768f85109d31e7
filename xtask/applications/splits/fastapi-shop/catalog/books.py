"""The module that is split off."""

import asyncio
from typing import Any

from sqlalchemy import create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

__all__ = ["price", "stock", "index", "excerpt", "newest"]


class Base(DeclarativeBase):
    pass


class Book(Base):
    __tablename__ = "books"
    id: Mapped[int] = mapped_column(primary_key=True)
    title: Mapped[str]
    cents: Mapped[int]


engine = create_engine("sqlite://")
Base.metadata.create_all(engine)
with Session(engine) as first, first.begin():
    first.add_all(Book(title=f"Volume {number}", cents=500 + number) for number in range(40))

INDEX = [{"book": number, "title": f"Volume {number}", "tags": ["new", "used"], "stars": 4.5} for number in range(1500)]
EXCERPT = "It was the first page of a long book. " * 8000


async def price(book: int) -> dict[str, int]:
    return {"book": book, "cents": 500 + book}


async def stock(book: int) -> dict[str, int]:
    await asyncio.sleep(0.004)  # A query to another system.
    return {"book": book, "copies": 3}


async def index(count: int) -> list[dict[str, Any]]:
    return INDEX[:count]


async def excerpt(book: int) -> str:
    return EXCERPT


async def newest(count: int) -> list[Book]:
    with Session(engine) as session:
        return list(session.scalars(select(Book).order_by(Book.id.desc()).limit(count)))
