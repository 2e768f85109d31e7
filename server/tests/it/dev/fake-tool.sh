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

# Writes a binary tool in the version that VERSION names, and a library. Like pip and npm, it replaces files.
unpack() {
    mkdir -p "$1" "$2"
    rm -f "$1/code" "$2/code"
    printf 'tool %s\000' "${VERSION:-1}" > "$1/code"
    printf 'library\000' > "$2/code"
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
    "python -m pip install "*)
        ln -sf python .venv/bin/componentize-py
        unpack .venv/lib/python3/site-packages/componentize_py .venv/lib/python3/site-packages/library
        install_into .venv
        ;;
    "python src/cleave/build.py "*) mkdir -p build/0 build/2 build/python && build_into build ;;
    "npm install "*)
        unpack node_modules/jco node_modules/library
        echo '{"packages": {"node_modules/jco": {"dev": true}, "node_modules/library": {}}}' > node_modules/.package-lock.json
        install_into node_modules
        echo changed >> package-lock.json
        ;;
    "npm run "*) build_into . ;;
    "rustc --print target-libdir "*) echo "$MACHINE/library" ;;
    "rustup target add "*) install_into "$MACHINE" && mkdir "$MACHINE/library" ;;
    "cargo build "*) build_into ../target/wasm32-unknown-unknown/release ;;
    *) echo "unexpected command: $0 $*" >&2 && exit 2 ;;
esac
