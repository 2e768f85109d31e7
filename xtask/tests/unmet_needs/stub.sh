#!/bin/sh
# Stands for the program by whose name it is called. Whatever would download something fails.
# shellcheck disable=SC2086 # NEEDS is a list of words.

case "${0##*/} $*" in
"cargo metadata"*) echo '{"packages": []}' ;;
"cargo test"*)
    printf '{"profile": {"test": true}, "target": {"name": "stub"}, "manifest_path": "%s", "executable": "tests"}\n' "$0"
    ;;
"cargo "* | "python3 -c"* | "python3 -m venv"*) ;;
"nice "*) shift 2 && exec "$@" ;;
"node --version") echo v24.0.0 ;;
"tests --list") printf '%s: test\n' plain $NEEDS ;;
"tests --list --ignored") printf '%s: test\n' $NEEDS ;;
"tests --exact"*) for need in $NEEDS; do echo "test $need ... ignored, needs $need"; done ;;
"tests --include-ignored --exact plain") printf 'test plain ... ok\ntest result: ok. 1 passed; 0 failed\n' ;;
*) echo "the network is unreachable" >&2 && exit 1 ;;
esac
