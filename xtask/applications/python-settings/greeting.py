"""A function with a setting at the top level, and a late import."""

import os
from datetime import datetime

GREETING = os.environ.get("GREETING", "Hello")


def greet(name: str) -> str:
    if name.isdecimal():
        return datetime.strptime(name, "%Y%m%d").strftime("%A")
    return f"{GREETING}, {name.strip() or 'stranger'}!"
