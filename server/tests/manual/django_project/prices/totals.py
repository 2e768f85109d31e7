"""The module that could be split off."""


def total_cents(quantity: int) -> int:
    return 250 * quantity
