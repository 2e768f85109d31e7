"""Small functions that are called in a loop."""


def tax(cents: int) -> int:
    return cents * 7 // 100


def price(cents: int) -> dict[str, int]:
    return {"net": cents, "gross": cents + tax(cents)}
