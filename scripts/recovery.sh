#!/usr/bin/env bash
# Runs the manual's procedures for keeping, losing and removing the nodes' data, on real servers without persistence. The
# commands are read from the pages. Takes about three minutes, mostly in quarantines.
#
#   scripts/recovery.sh REDLOCK      uses five loopback ports from PORT (7410)
set -euo pipefail

tool=$(realpath "${1:?the path of the program redlock}")
docs=$(realpath "$(dirname -- "$0")/../docs")
server=${REDIS_SERVER:-$(command -v redis-server || command -v valkey-server)}
client=$(command -v redis-cli || command -v valkey-cli)
work=$(mktemp -d)
# Timeouts that a busy machine does not reach.
export REDLOCK_NODE_TIMEOUT=2s REDLOCK_CONNECT_TIMEOUT=4s

main() {
    cd "$work"
    trap clean_up EXIT
    add_servers a b c
    redlock run --hold-at-least 1h nightly -- true

    restart_with_save
    make_durable
    lose_most_nodes
    remove_keys
    echo "recovery: all procedures work"
}

restart_with_save() {
    for host in a b c; do
        run_printed operations 's/^>.*(redis-cli .*shutdown [a-z]+).*/\1/p'
        wait "$(cat $host.pid)"
        start_server $host
        redlock nodes wait
    done
    local code=0
    redlock run --quiet --no-wait nightly -- true || code=$?
    [ $code = 75 ] || fail "a finished job's lock has not survived the restarts: exit code $code"
}

make_durable() {
    host=a
    rm a/dump.rdb
    run_printed nodes 's/^To make an existing node durable, first run `([^`]*)`.*/redis-cli \1/p'
    await_log a "AOF rewrite finished successfully"
    kill_servers a
    start_server a --appendonly yes --appendfsync always
    [ "$(redis-cli EXISTS nightly)" = 1 ] || fail "a node that was made durable has lost a lock"
    redlock nodes wait
}

lose_most_nodes() {
    kill_servers b c
    add_servers d e
    configure a d e
    redlock run --wait 1m job -- true || fail "the survivor and two new nodes grant no lock"

    kill_servers d e
    run_printed operations 's/^To continue with `a` alone, .* wait ([0-9]+) s.*/sleep \1/p'
    configure a
    redlock run --wait 5s job -- true || fail "the survivor alone grants no lock"
}

remove_keys() {
    host=a
    run_printed key-formats 's/^ *\$ (redis-cli DEL .*)/\1/p'
    keys=$(redis-cli KEYS '*')
    for key in $keys; do
        [ "$(redis-cli TTL "$key")" != -1 ] || fail "the key $key stays forever"
    done
}

# Runs what a sed program extracts from a page.
run_printed() {
    local commands
    commands=$(sed -En "$2" "$docs/${1}.md" | grep .) || fail "the page $1 has no text for $2"
    eval "$commands"
}

redlock() { "$tool" "$@"; }
redis-cli() { "$client" -p "$(port "$host")" "$@"; }

# The servers are named a to e.
port() { echo $((${PORT:-7410} + 0x$1 - 0xa)); }

configure() {
    REDLOCK_NODES=$(for name; do echo "redis://127.0.0.1:$(port "$name")"; done)
    export REDLOCK_NODES
}

add_servers() {
    for name; do
        start_server "$name"
    done
    configure "$@"
    redlock init --yes >/dev/null
}

start_server() {
    mkdir -p "$1"
    rm -f "$1.log"
    "$server" --bind 127.0.0.1 --port "$(port "$1")" --dir "$1" --save "" "${@:2}" >"$1.log" &
    echo $! >"$1.pid"
    await_log "$1" "Ready to accept"
}

await_log() {
    local limit=$((SECONDS + 30))
    until grep -qs "$2" "$1.log"; do
        [ $SECONDS -lt $limit ] || fail "the server $1 has not logged \"$2\": $(tail -n 3 "$1.log")"
        sleep 0.1
    done
}

kill_servers() {
    for name; do
        kill -KILL "$(cat "$name.pid")"
        wait "$(cat "$name.pid")" || true
    done 2>/dev/null
}

fail() {
    echo "recovery: $*" >&2
    exit 1
}

clean_up() {
    jobs -pr | xargs kill 2>/dev/null || true
    wait
    rm -rf "$work"
}

main
