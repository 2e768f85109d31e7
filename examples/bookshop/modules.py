"""The modules of the bookshop. They do not know whether another module runs in their process."""

import hashlib
from collections.abc import Callable
from typing import Any

Message = dict[str, Any]
# Calls a function of a module, such as `pricing.price`.
Call = Callable[[str, Message], Message]


def compute(text: str, rounds: int) -> int:
    """Stands for the work of a real module. A round takes about half a microsecond."""
    digest = text.encode()
    for _ in range(rounds):
        digest = hashlib.sha256(digest).digest()
    return digest[0]


def cart(call: Call, request: Message) -> Message:
    # One call for each book: cheap within a process, and expensive between two.
    prices = [call("pricing.price", {"isbn": isbn})["cents"] for isbn in request["books"]]
    postage = call("shipping.quote", {"books": len(prices)})["cents"]
    compute("page", 3000)
    return {"cents": sum(prices) + postage}


def order(call: Call, request: Message) -> Message:
    charge = call("payment.charge", cart(call, request))
    parcel = call("shipping.dispatch", {"books": len(request["books"])})
    return {**charge, **parcel}


def price(_: Call, request: Message) -> Message:
    return {"cents": 899 + compute(request["isbn"], 1200)}


def quote(_: Call, request: Message) -> Message:
    return {"cents": 100 * request["books"] + compute("zones", 2000)}


def dispatch(_: Call, request: Message) -> Message:
    return {"parcel": compute(str(request), 2000)}


def charge(_: Call, request: Message) -> Message:
    return {"receipt": compute(str(request), 1000)}


FUNCTIONS: dict[str, Callable[[Call, Message], Message]] = {
    "store.cart": cart,
    "store.order": order,
    "pricing.price": price,
    "shipping.quote": quote,
    "shipping.dispatch": dispatch,
    "payment.charge": charge,
}
