#!/bin/sh
# Tests the fencing recipes of examples/stores. Starts PostgreSQL, MariaDB and MySQL servers that listen only on sockets in a
# temporary directory, and stops them afterwards. Debian has no MySQL, so micromamba installs it into target/mysql.
set -eu

# Exit code for what this machine does not have, as in deep.sh.
MISSING=99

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
mysql=$PWD/target/mysql
[ -x "$mysql/bin/mysqld" ] || micromamba create --quiet --yes --prefix "$mysql" --override-channels --channel conda-forge mysql-server || {
    echo "MySQL cannot be installed from conda-forge, which needs micromamba"
    exit $MISSING
}
pids=
home=$(mktemp -d)

# PostgreSQL refuses to run as root.
as_owner() {
    if [ "$(id -u)" -eq 0 ]; then (cd "$home" && runuser -u nobody -- "$@"); else "$@"; fi
}

stop() {
    [ ! -e "$home/data/postmaster.pid" ] || as_owner "$pg_ctl" --silent -D "$home/data" -m immediate stop
    for pid in $pids; do
        if kill "$pid"; then wait "$pid" || true; fi
    done
    rm -rf "$home"
}

# start_mysql NAME PROGRAM OPTION...: starts a MariaDB or MySQL server on the directory NAME, and waits for its socket.
start_mysql() {
    data=$home/$1 program=$2
    shift 2
    "$program" --no-defaults --user="$(id -un)" --datadir="$data" --socket="$data.sock" --skip-networking \
        --skip-grant-tables --innodb-flush-log-at-trx-commit=0 "$@" >"$data.log" 2>&1 &
    pids="$pids $!"
    for _ in $(seq 60); do [ -S "$data.sock" ] || sleep 1; done
    [ -S "$data.sock" ] || { cat "$data.log"; exit 1; }
}

trap stop EXIT
trap 'exit 130' INT TERM
[ "$(id -u)" -ne 0 ] || chown nobody "$home"
as_owner "$initdb" --no-sync --auth trust --username test -D "$home/data" >/dev/null
as_owner "$pg_ctl" --silent --wait -D "$home/data" -l "$home/log" -o "-c listen_addresses= -k $home" start
mkdir "$home/mariadb"
start_mysql mariadb "$mariadbd"
"$mysql/bin/mysqld" --no-defaults --user="$(id -un)" --datadir="$home/mysql" --initialize-insecure
start_mysql mysql "$mysql/bin/mysqld" --mysqlx=OFF --skip-log-bin

cargo fmt --check --manifest-path examples/stores/Cargo.toml
MARIADB="$home/mariadb.sock" MYSQL="$home/mysql.sock" POSTGRES="host=$home user=test dbname=postgres" \
    cargo test --locked --manifest-path examples/stores/Cargo.toml --target-dir "${CARGO_TARGET_DIR:-target}/stores"
