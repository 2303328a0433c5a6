#!/bin/sh
# Tests the fencing recipes of examples/stores. Starts a PostgreSQL server that listens only on a socket in a temporary
# directory, and stops it afterwards.
set -eu

# Exit code for what this machine does not have, as in deep.sh.
MISSING=69

cd "$(dirname -- "$0")/.."
# Debian keeps the server's programs outside of the PATH.
for directory in /usr/lib/postgresql/*/bin; do PATH=$PATH:$directory; done
initdb=$(command -v initdb) || {
    echo "PostgreSQL's initdb is not installed; on Debian, it is in the package postgresql"
    exit $MISSING
}
pg_ctl=$(dirname -- "$initdb")/pg_ctl
home=$(mktemp -d)

# PostgreSQL refuses to run as root.
as_owner() {
    if [ "$(id -u)" -eq 0 ]; then (cd "$home" && runuser -u nobody -- "$@"); else "$@"; fi
}

stop() {
    [ ! -e "$home/data/postmaster.pid" ] || as_owner "$pg_ctl" --silent -D "$home/data" -m immediate stop
    rm -rf "$home"
}

trap stop EXIT
trap 'exit 130' INT TERM
[ "$(id -u)" -ne 0 ] || chown nobody "$home"
as_owner "$initdb" --no-sync --auth trust --username test -D "$home/data" >/dev/null
as_owner "$pg_ctl" --silent --wait -D "$home/data" -l "$home/log" -o "-c listen_addresses= -k $home" start

cargo fmt --check --manifest-path examples/stores/Cargo.toml
POSTGRES="host=$home user=test dbname=postgres" \
    cargo test --locked --manifest-path examples/stores/Cargo.toml --target-dir "${CARGO_TARGET_DIR:-target}/stores"
