#!/bin/sh
# Stands in for the tool under whose name it is called, and notes installations and builds in $MACHINE/steps.
# INSTALLATION selects how an installation ends.
set -eu
handler=$(basename "$(pwd -P)")

install_into() {
    echo install | tee -a "$MACHINE/steps"
    case "${INSTALLATION:-}" in
        failed) exit 1 ;;
        interrupted) touch "$1/half-written" && kill -KILL $$ ;;
    esac
}

build_into() {
    echo "build $handler" >> "$MACHINE/steps"
    cp "$MACHINE/$handler.wasm" "$1"
}

case "$(basename "$0") $*" in
    *" --version") echo 99.0 ;;
    "python3 -m venv .venv")
        mkdir -p .venv/bin
        ln -s "$MACHINE/python3" .venv/bin/python
        touch .venv/bin/pip
        ;;
    "python -m pip install "*--force-reinstall) rm .venv/half-written && install_into .venv ;;
    "python -m pip install "*) ln -sf python .venv/bin/componentize-py && install_into .venv ;;
    "python src/cleave/build.py "*) mkdir -p build/0 build/2 build/python && build_into build ;;
    "npm install "*) install_into node_modules && echo changed >> package-lock.json ;;
    "npm run "*) build_into . ;;
    "rustc --print target-libdir "*) echo "$MACHINE/library" ;;
    "rustup target add "*) install_into "$MACHINE" && mkdir "$MACHINE/library" ;;
    "cargo build "*) build_into ../target/wasm32-unknown-unknown/release ;;
    *) echo "unexpected command: $0 $*" >&2 && exit 2 ;;
esac
