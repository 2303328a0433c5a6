#!/bin/sh
# Starts three servers, runs the fault test with their URLs, and injects the faults that it prints.
#
#   tests/platforms/run.sh COMMAND...      the command that starts the program of src/main.rs
#
# The servers listen on 127.0.0.1, at FIRST_PORT (24100) and the next two ports.
set -eu

LIMIT_MINUTES=3
port=${FIRST_PORT:-24100}
server=${REDIS_SERVER:-$(command -v redis-server || command -v valkey-server)}
work=$(mktemp -d)
trap 'kill -KILL $(cat "$work"/*.pid) 2>/dev/null || true; rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

start() {
    : >"$work/$1.log"
    "$server" --bind 127.0.0.1 --port $((port + $1)) --save '' --dir "$work" >"$work/$1.log" </dev/null &
    echo $! >"$work/$1.pid"
    until grep -q 'Ready to accept' "$work/$1.log"; do
        kill -0 $! 2>/dev/null || { cat "$work/$1.log" && exit 1; }
        sleep 0.1
    done
}

for node in 0 1 2; do start $node; done
# One node has a host name, so that the platform's resolver runs too.
perl "$(dirname -- "$0")/../../scripts/timeout.pl" $LIMIT_MINUTES \
    "$@" "redis://127.0.0.1:$port" "redis://127.0.0.1:$((port + 1))" "redis://localhost:$((port + 2))" 2>&1 </dev/null |
    while read -r line; do
        echo "$line" | tee -a "$work/output"
        node=${line##* }
        case $line in
            'FAULT kill '*) kill -KILL "$(cat "$work/$node.pid")" ;;
            'FAULT pause '*) kill -STOP "$(cat "$work/$node.pid")" ;;
            'FAULT resume '*) kill -CONT "$(cat "$work/$node.pid")" ;;
            'FAULT start '*) start "$node" ;;
        esac
    done
grep -q '^PASSED' "$work/output"
