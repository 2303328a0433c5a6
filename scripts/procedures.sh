# shellcheck shell=bash
# What maintenance.sh and recovery.sh share: servers named a to f on loopback ports from PORT, and the manual's named blocks.
# Sourcing this file enters a temporary directory. The script's first argument is the program redlock.

tool=$(realpath "${1:?the path of the program redlock}")
root=$(realpath "$(dirname -- "$0")/..")
server=${REDIS_SERVER:-$(command -v redis-server || command -v valkey-server)}
client=$(command -v redis-cli || command -v valkey-cli)
work=$(mktemp -d)
# The server to which redis-cli connects, and its options for the login.
host=a login=()
# The limit of a wait, in seconds: twice the longest quarantine. The tool's commands have limits of their own.
WAIT_LIMIT=60
cd "$work" || exit
trap clean_up EXIT

redlock() { "$tool" "$@"; }
redis-cli() { timeout --foreground $WAIT_LIMIT "$client" -p "$(port "$host")" "${login[@]}" "$@"; }

# Prints a block, or the commands of a block that has prompts. The arguments are the page, the block's name, and optionally a
# sed program that adapts it.
block() {
    sh "$root/scripts/named-block.sh" "$root/docs/${1}.md" "$2" |
        awk 'NR == 1 { has_prompts = /^[$] / } !has_prompts || /^[$>] /' | sed -E -e 's/^[$>] //' -e "${3-}"
}

run_block() {
    local commands
    commands=$(block "$@") || exit
    eval "$commands"
}

# Prints the blocks whose names begin with the second argument, in the order of the page.
blocks() {
    local names name
    names=$(grep -o "<!-- $2[a-z-]* -->" "$root/docs/${1}.md" | cut -d ' ' -f 2) || fail "docs/${1}.md has no block named $2"
    for name in $names; do
        block "$1" "$name" || exit
    done
}

port() { echo $((PORT + 0x$1 - 0xa)); }

start_server() {
    mkdir -p "$1"
    rm -f "$1.log"
    "$server" --bind 127.0.0.1 --port "$(port "$1")" --dir "$1" --save "" "${@:2}" >"$1.log" &
    echo $! >"$1.pid"
    await_log "$1" "Ready to accept"
}

# Repeats a command until it succeeds.
await() {
    local limit=$((SECONDS + WAIT_LIMIT))
    until "$@"; do
        [ $SECONDS -lt $limit ] || return
        sleep 0.1
    done
}

await_log() {
    await grep -qs "$2" "$1.log" || fail "the server $1 has not logged \"$2\": $(tail -n 3 "$1.log")"
}

# Returns the exit code of a background process.
await_exit() {
    await has_exited "$1" || fail "this process does not exit: $(ps -o args= -p "$1")"
    wait "$1"
}

has_exited() { ! kill -0 "$1" 2>/dev/null; }

kill_servers() {
    for name; do
        kill -KILL "$(cat "$name.pid")"
        wait "$(cat "$name.pid")" || true
    done 2>/dev/null
}

fail() {
    echo "$(basename "$0" .sh): $*" >&2
    exit 1
}

# A server ignores SIGTERM while it writes its first append-only file.
clean_up() {
    jobs -pr | xargs kill -KILL || true
    wait
    rm -rf "$work"
} 2>/dev/null
