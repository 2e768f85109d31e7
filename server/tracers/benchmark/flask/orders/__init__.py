"""A request makes two statements, and 22 calls between modules."""

import catalog
import prices


def cart(number: int) -> dict[str, object]:
    lines = [{"title": book.title, **prices.price(book.cents)} for book in catalog.books(number % 80, 20)]
    return {"lines": lines, "offers": [book.title for book in catalog.books(0, 3)]}
