#!/bin/sh
# Succeeds if this machine meets a need of tests. Otherwise prints the Debian packages that would meet it, and the
# reason as the last error. Changes only namespaces of its own, and the target directory.
#
# Usage: needs.sh NEED TARGET_DIRECTORY
# shellcheck disable=SC2015 # In `A && B || lacks`, both failures have the same reason.

# Fails with a reason and packages.
lacks() {
    echo "$1" >&2
    echo "${2-}"
    exit 1
}

# Succeeds if one of these programs exists. Only root has /usr/sbin on its PATH.
has() {
    for program; do
        PATH=$PATH:/usr/sbin command -v "$program" >/dev/null && return
    done
}

case $1 in
redis) has redis-server valkey-server || lacks "no redis-server found" redis-server ;;
postgres) has postgres /usr/lib/postgresql/*/bin/postgres || lacks "no postgres found" postgresql ;;
pgbouncer | openssl | curl | strace) has "$1" || lacks "no $1 found" "$1" ;;
mariadb) has mariadbd || lacks "no mariadbd found" mariadb-server-core ;;
venv) python3 -c 'import ensurepip, venv' || lacks "no python3 with venv found" python3-venv ;;
pypi)
    { python3 -m venv "$2/pypi-probe" && "$2/pypi-probe/bin/python" -m pip download --quiet --no-cache-dir --no-deps \
        --retries 2 --dest "$2/pypi-probe" wheel; } >&2 || lacks "pip cannot download from PyPI"
    ;;
# The drivers mysqlclient and sqlite3 are compiled.
tracer-tools)
    has micromamba || lacks "no micromamba found"
    python3 -c 'import ensurepip, sys, sysconfig; assert sys.version_info >= (3, 11); open(sysconfig.get_config_h_filename())' ||
        lacks "no Python 3.11 or later with venv and headers" "python3-venv python3-dev"
    has g++ && has make && pkg-config --exists libmariadb sqlite3 ||
        lacks "no C++ compiler, or no headers of MariaDB and SQLite" "g++ make pkg-config libmariadb-dev libsqlite3-dev"
    ;;
ps) has ps || lacks "no ps found" procps ;;
nats) has nats-server || lacks "no nats-server found" nats-server ;;
zookeeper) [ -f /usr/share/java/zookeeper.jar ] && has java || lacks "no ZooKeeper from Debian found" zookeeper ;;
browser)
    if [ -n "${CHROME-}" ]; then
        has "$CHROME" || lacks "CHROME names no program"
    else
        has /usr/lib/chromium/chromium-headless-shell chromium chromium-browser google-chrome google-chrome-stable ||
            lacks "no Chromium or Chrome on PATH or in CHROME" chromium-headless-shell
    fi
    ;;
# Third-party code (MPL-2.0), so it comes from npm and is not in the repository.
axe)
    [ -f "$2/axe/package/axe.min.js" ] && exit
    mkdir -p "$2/axe" && cd "$2/axe" && archive=$(npm pack --silent axe-core@4.14.1) &&
        tar xzf "$archive" package/axe.min.js || lacks "npm cannot fetch axe-core"
    ;;
namespaces)
    unshare --net --mount true || lacks "this user cannot create network namespaces"
    has ip || lacks "no ip found" iproute2
    unshare --net ip link add probe type bridge
    ;;
delay)
    unshare --net tc qdisc add dev lo root netem delay 1ms && exit
    [ -w /dev/net/tun ] || lacks "the kernel has neither netem nor tun"
    has vde_switch && has wirefilter || lacks "the kernel has no netem" "vde-switch vde-wirefilter"
    ;;
mounts) unshare --mount mount --rbind /proc /tmp || lacks "this user cannot mount" ;;
user-namespaces)
    unshare --user --map-root-user --mount mount -t tmpfs tmpfs /tmp || lacks "user namespaces are not allowed"
    ;;
root) [ "$(id -u)" = 0 ] || lacks "only root can act as other users" ;;
dpkg) [ "$(id -u)" = 0 ] && has dpkg || lacks "only root on Debian can install packages" ;;
*) has "$1" || lacks "no $1 found" ;;
esac
