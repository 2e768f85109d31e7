"""The build command: runs `componentize-py` with these arguments, and prints what the build has noted.

This file runs in the project's own Python. `componentize-py` shows the output of the component only if it fails.

Files that Git ignores often have secrets, so the component gets only the modules among them. `--include PATTERN` names
further ones, by their paths within `src`.
"""

import argparse
import fnmatch
import os
import platform
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

# `bundle.py` reads the first, and `entry.py` writes the second.
IGNORED, NOTES = Path("build/ignored.txt"), Path("build/notes.txt")
LIST_IGNORED = ["ls-files", "--others", "--ignored", "--exclude-standard", "-z"]


def git(*arguments: str) -> "subprocess.CompletedProcess[bytes]":
    return subprocess.run(["git", *arguments], cwd="src", capture_output=True, check=False)


def ignored_by_git() -> list[str]:
    """Return the paths within `src` that Git ignores, or would ignore if the project had a repository."""
    if not shutil.which("git"):
        return []
    # The code 1 means that there is a repository, and that it does not ignore the whole project.
    if git("check-ignore", "--quiet", "cleave/build.py").returncode == 1:
        listed = git(*LIST_IGNORED)
    else:
        folders = [Path.cwd(), *Path.cwd().parents]
        root = next((folder for folder in folders if (folder / "cleave.toml").exists()), Path.cwd())
        with tempfile.TemporaryDirectory() as repository:
            git("init", "--quiet", "--bare", repository).check_returncode()
            listed = git("--git-dir", repository, "--work-tree", str(root), *LIST_IGNORED)
    listed.check_returncode()
    return [os.fsdecode(path).rstrip("/") for path in listed.stdout.split(b"\0") if path]


def write_ignored(included: list[str]) -> None:
    def is_taken(path: str) -> bool:
        return path.endswith(".py") or any(fnmatch.fnmatchcase(path, pattern) for pattern in included)

    IGNORED.parent.mkdir(exist_ok=True)
    IGNORED.write_bytes(b"\0".join(os.fsencode(path) for path in ignored_by_git() if not is_taken(path)))


def main() -> int:
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--include", action="append", default=[])
    own, arguments = parser.parse_known_args()
    write_ignored(own.include)

    NOTES.unlink(missing_ok=True)
    tool = Path(sys.executable).with_name("componentize-py")
    status = subprocess.call([tool, *arguments], env={**os.environ, "VIRTUAL_ENV": sys.prefix})
    if not NOTES.exists():
        return status

    version, *problems = NOTES.read_text().splitlines()
    own_version = platform.python_version().rpartition(".")[0]
    print(f"The component runs Python {version}.", file=sys.stderr)
    if own_version != version:
        warning = f"warning: `.venv` has Python {own_version}; update packages that are older than {version}"
        print(warning, file=sys.stderr)
    for problem in problems:
        print(problem, file=sys.stderr)
    return status or any(problem.startswith("error") for problem in problems)


if __name__ == "__main__":
    sys.exit(main())
