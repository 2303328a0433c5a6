#!/bin/sh
# Tests the fencing recipes of examples/stores. Starts PostgreSQL and MariaDB servers that listen only on sockets in a
# temporary directory, and stops them afterwards.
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
mariadbd=$(PATH=$PATH:/usr/sbin command -v mariadbd) || {
    echo "mariadbd is not installed; on Debian, it is in the package mariadb-server-core"
    exit $MISSING
}
mariadb_pid=
home=$(mktemp -d)

# PostgreSQL refuses to run as root.
as_owner() {
    if [ "$(id -u)" -eq 0 ]; then (cd "$home" && runuser -u nobody -- "$@"); else "$@"; fi
}

stop() {
    [ ! -e "$home/data/postmaster.pid" ] || as_owner "$pg_ctl" --silent -D "$home/data" -m immediate stop
    if [ -n "$mariadb_pid" ] && kill "$mariadb_pid"; then wait "$mariadb_pid" || true; fi
    rm -rf "$home"
}

trap stop EXIT
trap 'exit 130' INT TERM
[ "$(id -u)" -ne 0 ] || chown nobody "$home"
as_owner "$initdb" --no-sync --auth trust --username test -D "$home/data" >/dev/null
as_owner "$pg_ctl" --silent --wait -D "$home/data" -l "$home/log" -o "-c listen_addresses= -k $home" start
mkdir "$home/mariadb"
"$mariadbd" --no-defaults --user="$(id -un)" --datadir="$home/mariadb" --socket="$home/mariadb.sock" --skip-networking \
    --skip-grant-tables --innodb-flush-log-at-trx-commit=0 >"$home/mariadb.log" 2>&1 &
mariadb_pid=$!
for _ in $(seq 60); do [ -S "$home/mariadb.sock" ] || sleep 1; done
[ -S "$home/mariadb.sock" ] || { cat "$home/mariadb.log"; exit 1; }

cargo fmt --check --manifest-path examples/stores/Cargo.toml
MARIADB="$home/mariadb.sock" POSTGRES="host=$home user=test dbname=postgres" \
    cargo test --locked --manifest-path examples/stores/Cargo.toml --target-dir "${CARGO_TARGET_DIR:-target}/stores"
