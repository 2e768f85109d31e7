"""A function with settings at the top level of its module and of a package, and with a late import."""

import os
from datetime import datetime

from punctuation import MARK

GREETING = os.environ.get("GREETING", "Hello")


def greet(name: str) -> str:
    if name.isdecimal():
        return datetime.strptime(name, "%Y%m%d").strftime("%A")
    return f"{GREETING}, {name.strip() or 'stranger'}{MARK}"
