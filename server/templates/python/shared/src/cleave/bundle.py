"""Copies modules and data files to the folder `build`, which `files` in cleave.toml adds to the component.

The running component sees each file at the path that it had during the build. Modules are compressed, and `loader.py`
reads them.
"""

import fnmatch
import marshal
import os
import shutil
import zlib
from collections.abc import Iterator
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

# `componentize-py` numbers the folders of `--python-path`, and then the packages of the virtual environment.
PROJECT, OUTPUT, PACKAGES, PYTHON = Path("/0"), Path("/1"), Path("/2"), Path("/python")

# Names of files and folders that are not copied.
LEFT_OUT = [".*", "__pycache__", "test_*.py", "*.pyc", "*.pyi", "*.po", "*.so"]
LEFT_OUT_OF_PROJECT = ["cleave", "instance", "db.sqlite3"]
LEFT_OUT_OF_PYTHON = ["test", "idlelib", "tkinter", "turtle*", "pydoc_data", "ensurepip", "venv", "_pyrepl", "config-*"]
TOOLS = {"componentize_py", "pip", "setuptools", "pkg_resources", "wheel", "pytest", "mypy"}


def files(path: Path, left_out: list[str]) -> Iterator[Path]:
    if path.is_dir():
        for child in sorted(path.iterdir()):
            if child.name == ".well-known" or not any(fnmatch.fnmatchcase(child.name, pattern) for pattern in left_out):
                yield from files(child, left_out)
    else:
        yield path


def split_project() -> tuple[list[Path], list[Path]]:
    """Return the files of the project that the component gets, and those that it lacks because Git ignores them."""
    ignored = {PROJECT / os.fsdecode(path) for path in (OUTPUT / "ignored.txt").read_bytes().split(b"\0") if path}
    taken: list[Path] = []
    left_out: list[Path] = []
    for file in files(PROJECT, LEFT_OUT):
        if file.relative_to(PROJECT).parts[0] not in LEFT_OUT_OF_PROJECT:
            # Git names a link to a folder, and not the files in that.
            is_ignored = file.suffix != ".py" and not ignored.isdisjoint([file, *file.parents])
            (left_out if is_ignored else taken).append(file)
    return taken, left_out


def project_files() -> list[Path]:
    return split_project()[0]


def notes() -> list[str]:
    """Return a line about the files that Git ignores, because the application may miss one."""
    names = [str(file.relative_to(PROJECT)) for file in split_project()[1]]
    if not names:
        return []
    shown = ", ".join(names[:3]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")
    return [f'Left out, because Git ignores them: {shown}. To keep one, add "--include", "NAME" to `build`.']


def write() -> None:
    """Copy the project, the packages that it names directly or through others, and the standard library."""
    for folder in (PROJECT, PACKAGES, PYTHON):
        shutil.rmtree(OUTPUT / folder.name, ignore_errors=True)
        (OUTPUT / folder.name).mkdir()
    unused = {path.name.removesuffix(".py"): path for path in PACKAGES.iterdir() if path.name not in TOOLS}
    # The standard library looks for the first, and a variable often names the second.
    named = {"tzdata", "django_pg8000"}
    for file in project_files():
        store(file, file.read_bytes())
        if file.suffix == ".py":
            named |= store_module(file) & unused.keys()
    while found := named & unused.keys():
        for file in files(unused.pop(min(found)), LEFT_OUT):
            if file.suffix != ".py":
                store(file, file.read_bytes())
            else:
                named |= store_module(file) & unused.keys()
    for file in [*PACKAGES.glob("*.dist-info/METADATA"), *PACKAGES.glob("*.dist-info/entry_points.txt")]:
        store(file, file.read_bytes())
    # These modules are compiled when they are imported, because a project needs few of them.
    for file in files(PYTHON, LEFT_OUT + LEFT_OUT_OF_PYTHON):
        if file.suffix == ".py":
            store(file.with_suffix(".pyc"), zlib.compress(marshal.dumps(file.read_bytes())))


def store(file: Path, content: bytes) -> None:
    copy = OUTPUT / file.relative_to("/")
    copy.parent.mkdir(parents=True, exist_ok=True)
    copy.write_bytes(content)


def store_module(file: Path) -> set[str]:
    """Store the compiled code of a module. Return the names that it uses."""
    try:
        code = SourceFileLoader(file.stem, str(file)).get_code(file.stem)
    except SyntaxError:
        # Some packages have files for other versions of Python.
        if file.is_relative_to(PACKAGES):
            return set()
        raise
    assert code is not None
    store(file.with_suffix(".pyc"), zlib.compress(marshal.dumps(code)))
    return set(names_in(code))


def names_in(value: object) -> Iterator[str]:
    """Return all that could name a package. Settings do that in strings, such as "whitenoise.middleware"."""
    if isinstance(value, str):
        yield value.partition(".")[0]
    elif isinstance(value, CodeType):
        yield from names_in(value.co_names + value.co_consts)
    elif isinstance(value, tuple | frozenset):
        for item in value:
            yield from names_in(item)
