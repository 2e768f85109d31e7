"""Checks SQL files with the code of their databases, because general linters refuse some valid statements.

Postgres parses the files in a folder `postgres`. SQLite runs the others in order, in one database per folder.
"""

import sys
from collections import defaultdict
from pathlib import Path

import apsw
import pglast
from pglast.parser import ParseError

databases: dict[Path, apsw.Connection] = defaultdict(lambda: apsw.Connection(":memory:"))
for path in sorted(map(Path, sys.argv[1:])):
    try:
        if path.parent.name == "postgres":
            pglast.parse_sql(path.read_text())
        else:
            databases[path.parent].execute(path.read_text()).fetchall()
    except (ParseError, apsw.Error) as error:
        sys.exit(f"{path}: {error}")
