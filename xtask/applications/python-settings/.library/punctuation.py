"""A package that reads a setting when it is imported."""

import os

MARK = os.environ.get("MARK", "!")
