#!/usr/bin/env bash
# Runs the procedures of docs/operations.md and docs/change-nodes.md, on real servers, under load and with default settings. The
# commands and pauses are read from that page; only the node lists are replaced. Fails if two jobs overlap, a job gets no
# lock, or a holder loses its lock. Prints the longest gap between two jobs. Takes about nine minutes, mostly in pauses.
#
#   scripts/maintenance.sh REDLOCK      uses six loopback ports from PORT (7400)
set -euo pipefail

PORT=${PORT:-7400}
# shellcheck source=scripts/procedures.sh
. "$(dirname -- "$0")/procedures.sh"
export REDLOCK_CONFIG=$work/redlock.toml
# How long a reboot takes, in seconds: longer than every TTL.
REBOOT=25
holders=() workers=() deploys=0

main() {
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
    kill_servers b
    change "a b c" "a c d" "d" dead
    reboot_all a c d
    change "a c d" "a c d e f" "e f"
    change "a c d e f" "a c d" ""

    touch finished
    for worker in "${workers[@]}"; do
        await_exit "$worker"
    done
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
    [ $# = 4 ] || run_block change-nodes wait-for-new-nodes
    deploy
    local limit=$((SECONDS + 120))
    until run_block change-nodes watch-change >members; do
        [ $SECONDS -lt $limit ] || fail "the change does not finish: $(cat members)"
        sleep 2
    done
    configure "$2"
    deploy
    configure "$1" "$2"
    run_block change-nodes check-for-outdated-clients >members || fail "the final check fails: $(cat members)"
    grep -q '^outdated: .*next_nodes' members || fail "the final check misses the first deploy: $(cat members)"
    configure "$2"
}

# "Replace a server at its address".
replace_at_address() {
    say "replace $1 at its address"
    run_block operations before-replacement
    kill_servers "$1"
    rm -r "$1"
    start_durable "$1"
    run_block operations after-replacement
}

# "Restart". The two functions below stand in for the hosts lock-1 to lock-3.
reboot_all() {
    say "reboot $*"
    hosts=("" "$@") reboots=0
    run_block operations restart
    [ $reboots = $# ] || fail "the loop ended after $reboots reboots"
}
ssh() { host=${hosts[${1#lock-}]} && eval "$2"; }
sudo() { sleep $REBOOT && start_durable "$host" && reboots=$((reboots + 1)); }

# Writes the operator's configuration, with one list or two.
configure() {
    local next='/^next_nodes/d'
    [ $# = 1 ] || next="s|^(next_nodes += ).*|\1[$(urls '"%s",' "$2")]|"
    block change-nodes both-lists "s|^(nodes += ).*|\1[$(urls '"%s",' "$1")]|; $next" >redlock.toml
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
        await test -e "$name" || fail "a new holder got no lock"
    done
    # shellcheck disable=SC2086 # a list of process ids
    stop_holders $((deploys - 1)) $previous
}

stop_holders() {
    rm -f "service-$1"-*
    shift
    for holder; do
        await_exit "$holder" || fail "a holder lost its lock"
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
        start_durable "$name"
    done
    touch redlock.toml
    run_block change-nodes init-new-servers "s|--node .*|$(urls '--node %s ' "$1")|" >/dev/null
}

start_durable() { start_server "$1" --appendonly yes --appendfsync always; }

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

main
