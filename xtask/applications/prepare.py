"""Adds code to a new project of `cargo xtask languages`: its folder here, and the examples of the manual.

Arguments: the folder of the project, and its language. An example runs when the project is asked for its greeting.
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
PROJECT, LANGUAGE = Path(sys.argv[1]), sys.argv[2]
PAGES = {"rust": "rust", "js": "javascript", "ts": "javascript", "python": "python", "go": "go-c", "c": "go-c"}
# A part of each example in one of the languages. Any other example is an error, because no test would run it.
EXAMPLES = {
    "rust": ["[package]", "world handler", "sdk::handler!"],
    "javascript": ["increment(", "addEventListener(", '"/products"'],
    "python": ["store.increment("],
    "go-c": ["catalog.ListProducts()", "shop_catalog_catalog_list_products("],
    "http": ["await fetch("],
}

HONO_CHECK = """
  app.get("/notes/7", (c) => c.text("a note"));
  // The test of the template has no catalog.
  if (catalog) {
    app.use("/", async (c, next) => {
      %s
      const names = await (await app.request("/products")).json();
      if ((await response.text()) !== "a note" || !names[0]) throw new Error("an example has a wrong result");
      await next();
    });
  }
"""

# The top level of a module runs during the build.
JSX_CHECK = """
import { page } from "./page.%sx";
if (String(page("<Ada>")) !== "<h1>Hello, &lt;Ada&gt;!</h1>") throw new Error("the example of JSX has a wrong result");
"""


def blocks(page: str, languages: str) -> list[str]:
    text = (ROOT / f"docs/handlers/{page}.md").read_text()
    return re.findall(rf"^```(?:{languages})\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def examples(page: str) -> list[str]:
    """Return the examples of a page. A test of `cleave-node` reads the settings in those of other pages than Rust's."""
    found = blocks(page, "rust|wit|toml" if page == "rust" else "js|ts|python|go|c")
    parts = EXAMPLES[page]
    if len(found) != len(parts) or any(part not in block for part, block in zip(parts, found, strict=True)):
        sys.exit(f"the examples of docs/handlers/{page}.md have changed; use them in {__file__}")
    return found


def write(path: str, text: str) -> None:
    (PROJECT / path).parent.mkdir(parents=True, exist_ok=True)
    (PROJECT / path).write_text(text)


def insert_after(path: str, mark: str, text: str) -> None:
    before, found, after = (PROJECT / path).read_text().partition(mark)
    if not found:
        sys.exit(f"{path} of the template has no `{mark}`")
    write(path, before + found + text + after)


def check_commands() -> None:
    """The first commands of a page must be those of the project's README, which are run."""
    readme = (PROJECT / "README.md").read_text()
    lines = [line.strip() for line in blocks(PAGES[LANGUAGE], "console")[0].splitlines()]
    for line in lines[lines.index("cd greeter") + 1 :]:
        if line not in readme:
            sys.exit(f"the manual has the command `{line}`, but the README of the project has not")


def add_jsx() -> None:
    write(f"src/page.{LANGUAGE}x", blocks("javascript", "jsx")[0])
    insert_after(f"src/component.{LANGUAGE}", 'from "./cleave.js";', JSX_CHECK % LANGUAGE)


def add_examples() -> None:
    found = examples(PAGES[LANGUAGE])
    match PROJECT.name:
        case "js-visits":
            write("src/component.js", found[0])
        case "python-visits":
            write("src/component.py", found[0])
        case "hono":
            write("src/component.js", found[1])
            fetch = examples("http")[0].replace("//notes.", "//hono.")
            insert_after("src/app.js", "createApp({ ", "catalog, ")
            insert_after("src/app.js", "new Hono();\n", found[2] + HONO_CHECK % fetch)
            add_jsx()
        case "ts-service":
            add_jsx()
        case "go-function":
            path = "export_local_go_function_greeter/greeter.go"
            imported, _, statements = found[0].replace("/greeter/", "/go-function/").partition("\n")
            insert_after(path, "\npackage export_local_go_function_greeter\n", f'\nimport "fmt"\n{imported}\n')
            insert_after(path, "greeter.Fault] {\n", statements)
        case "c-function":
            insert_after("src/component.c", '#include "handler.h"\n', "#include <stdio.h>\n")
            insert_after("src/component.c", "(void)err;\n", found[1])
        case "rust-function":
            # `cargo xtask test` builds this example as a component, and calls it.
            write("manual/Cargo.toml", found[0].replace("../cleave", str(ROOT)) + "[workspace]\n")
            write("manual/wit/greeter.wit", found[1])
            write("manual/src/lib.rs", found[2])
            subprocess.run(["cargo", "test", "--quiet"], cwd=PROJECT / "manual", check=True)


if (HERE / PROJECT.name).is_dir():
    shutil.copytree(HERE / PROJECT.name, PROJECT / "src", dirs_exist_ok=True)
check_commands()
add_examples()
