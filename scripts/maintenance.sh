#!/usr/bin/env bash
# Runs the procedures of docs/operations.md one after another, on real servers, under load and with default settings. The
# commands and pauses are read from that page; only the node lists are replaced. Fails if two jobs overlap, a job gets no
# lock, or a holder loses its lock. Prints the longest gap between two jobs. Takes about nine minutes, mostly in pauses.
#
#   scripts/maintenance.sh REDLOCK      uses six loopback ports from PORT (7400)
set -euo pipefail

tool=$(realpath "${1:?the path of the program redlock}")
page=$(realpath "$(dirname -- "$0")/../docs/operations.md")
server=${REDIS_SERVER:-$(command -v redis-server || command -v valkey-server)}
client=$(command -v redis-cli || command -v valkey-cli)
work=$(mktemp -d)
export REDLOCK_CONFIG=$work/redlock.toml
# How long a reboot takes, in seconds: longer than every TTL.
REBOOT=25
holders=() workers=() deploys=0

main() {
    cd "$work"
    trap clean_up EXIT
    add_servers a
    configure a
    deploy
    for _ in 1 2; do
        run_jobs &
        workers+=($!)
    done

    change "a" "a b c" "b c"
    replace_at_address c
    say "b dies"
    kill_server b
    change "a b c" "a c d" "d" dead
    reboot_all a c d
    change "a c d" "a c d e f" "e f"
    change "a c d e f" "a c d" ""

    touch finished
    wait "${workers[@]}"
    stop_holders "$deploys" "${holders[@]}"
    check_jobs
    awk 'NR > 1 && $1 - last > gap { gap = $1 - last } { last = $1 }
        END { printf "maintenance: %d jobs, no overlap, no lost holder; the longest gap was %.2f s\n", NR, gap }' jobs
}

# "Change the nodes". The arguments are the old list, the new list, the new servers, and a word if a node is dead.
change() {
    say "change from $1 to $2"
    [ -z "$3" ] || add_servers "$3"
    configure "$1" "$2"
    [ $# = 4 ] || run_printed 's/^   Run `(redlock [^`]*)` with this.*/\1/p'
    deploy
    local limit=$((SECONDS + 120))
    until run_printed 's/^3\. Run `(redlock [^`]*)` with the same.*/\1/p' >members; do
        [ $SECONDS -lt $limit ] || fail "the change does not finish: $(cat members)"
        sleep 2
    done
    configure "$2"
    deploy
    run_printed 's/^6\. Wait ([0-9]+) s .*/sleep \1/p'
}

# "Replace a server at its address".
replace_at_address() {
    say "replace $1 at its address"
    run_printed 's/^1\. If the old server .*`(redlock [^`]*)`.*/\1/p'
    kill_server "$1"
    rm -r "$1"
    start_server "$1"
    run_printed 's/^3\. Run `(redlock [^`]*)`, .* for ([0-9]+) s.*/\1; sleep \2/p'
}

# "Restart". The three functions below stand in for the hosts lock-1 to lock-3.
reboot_all() {
    say "reboot $*"
    hosts=("" "$@") reboots=0
    run_printed '/^## Restart/,/^## Replace/s/^[$>] //p'
    [ $reboots = $# ] || fail "the loop ended after $reboots reboots"
}
ssh() { host=${hosts[${1#lock-}]} && eval "$2"; }
redis-cli() { "$client" -p "$(port "$host")" "$@"; }
sudo() { sleep $REBOOT && start_server "$host" && reboots=$((reboots + 1)); }

redlock() { "$tool" "$@"; }

# Prints what a sed program extracts from the page.
printed() {
    sed -En "$1" "$page" | grep . || fail "docs/operations.md has no text for $1"
}

run_printed() {
    local commands
    commands=$(printed "$1") || exit
    eval "$commands"
}

# Writes the operator's configuration, with one list or two.
configure() {
    printed "s|^   (nodes += ).*|\1[$(urls '"%s",' "$1")]|p" >redlock.toml
    [ $# = 1 ] || printed "s|^   (next_nodes += ).*|\1[$(urls '"%s",' "$2")]|p" >>redlock.toml
}

# Gives that configuration to the jobs, and replaces the holders as a rolling deploy does.
deploy() {
    cp redlock.toml next.toml
    mv next.toml jobs.toml
    local previous=${holders[*]-} ttl name
    holders=() deploys=$((deploys + 1))
    for ttl in 10s 15s 20s; do
        name=service-$deploys-$ttl
        "$tool" run --ttl $ttl "$name" -- sh -c "touch $name; while [ -e $name ]; do sleep 1; done" &
        holders+=($!)
        until [ -e "$name" ]; do
            kill -0 $! 2>/dev/null || fail "a new holder got no lock"
            sleep 0.1
        done
    done
    # shellcheck disable=SC2086 # a list of process ids
    stop_holders $((deploys - 1)) $previous
}

stop_holders() {
    rm -f "service-$1"-*
    shift
    for holder; do
        wait "$holder" || fail "a holder lost its lock"
    done
}

# Each job is a new client. It waits for less than a quarantine, and `mkdir` fails if another job is running.
run_jobs() {
    local job='mkdir running && perl -MTime::HiRes=time -le "print time" >>jobs && sleep 0.2 && rmdir running'
    while [ -e jobs.toml ] && [ ! -e finished ]; do
        REDLOCK_CONFIG=jobs.toml "$tool" run --wait 15s job -- sh -c "$job" 2>>jobs.log || {
            touch failed
            return
        }
    done
}

check_jobs() {
    [ ! -e failed ] || fail "a job failed: $(tail jobs.log)"
}

add_servers() {
    for name in $1; do
        start_server "$name"
    done
    touch redlock.toml
    run_printed "s|^   (redlock init --yes) --node .*|\1 $(urls '--node %s ' "$1")|p" >/dev/null
}

start_server() {
    mkdir -p "$1"
    "$server" --bind 127.0.0.1 --port "$(port "$1")" --dir "$1" --save "" --appendonly yes --appendfsync always >"$1.log" &
    echo $! >"$1.pid"
    until grep -qs "Ready to accept" "$1.log" && "$client" -p "$(port "$1")" ping >/dev/null 2>&1; do
        kill -0 $! 2>/dev/null || fail "the server $1 did not start: $(tail -n 3 "$1.log")"
        sleep 0.1
    done
}

kill_server() {
    kill -KILL "$(cat "$1.pid")"
    wait "$(cat "$1.pid")" 2>/dev/null || true
}

# The servers are named a to f.
port() { echo $((${PORT:-7400} + 0x$1 - 0xa)); }

# Formats the URL of each server in a list.
urls() {
    for name in $2; do
        # shellcheck disable=SC2059 # the format is the argument
        printf -- "$1" "redis://127.0.0.1:$(port "$name")"
    done
}

say() {
    check_jobs
    echo "maintenance: $SECONDS s: $*"
}

fail() {
    echo "maintenance: $*" >&2
    exit 1
}

clean_up() {
    jobs -pr | xargs kill 2>/dev/null || true
    wait
    rm -rf "$work"
}

main
