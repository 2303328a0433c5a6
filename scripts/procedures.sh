# shellcheck shell=bash
# What maintenance.sh and recovery.sh share: servers named a to f on loopback ports from PORT, and the manual's named blocks.
# Sourcing this file enters a temporary directory. The script's first argument is the program redlock.

tool=$(realpath "${1:?the path of the program redlock}")
root=$(realpath "$(dirname -- "$0")/..")
server=${REDIS_SERVER:-$(command -v redis-server || command -v valkey-server)}
client=$(command -v redis-cli || command -v valkey-cli)
work=$(mktemp -d)
# The server to which redis-cli connects.
host=a
cd "$work" || exit
trap clean_up EXIT

redlock() { "$tool" "$@"; }
redis-cli() { "$client" -p "$(port "$host")" "$@"; }

# Prints a block without its prompts. The arguments are the page, the block's name, and optionally a sed program that adapts it.
block() {
    sh "$root/scripts/named-block.sh" "$root/docs/${1}.md" "$2" | sed -E -e 's/^[$>] //' -e "${3-}"
}

run_block() {
    local commands
    commands=$(block "$@") || exit
    eval "$commands"
}

# Prints inline code. The arguments are the page, the section's heading, and the text with which the code begins.
inline_code() {
    sed -n "/^##* $2\$/,/^#/ p" "$root/docs/${1}.md" | grep -o -m 1 "\`$3[^\`]*\`" | tr -d '`' ||
        fail "docs/${1}.md, \"$2\" has no \`$3\`"
}

# Prints each inline code of several words in a paragraph. The arguments are the page, and a pattern that only this paragraph matches.
paragraph_code() {
    perl -00 -ne "print if /$2/" "$root/docs/${1}.md" | grep -o "\`[^\`]*\`" | tr -d '`' | grep ' ' ||
        fail "docs/${1}.md has no paragraph with code that matches \"$2\""
}

run_inline_code() {
    local command
    command=$(inline_code "$@") || exit
    eval "$command"
}

port() { echo $((PORT + 0x$1 - 0xa)); }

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
    echo "$(basename "$0" .sh): $*" >&2
    exit 1
}

clean_up() {
    jobs -pr | xargs kill 2>/dev/null || true
    wait
    rm -rf "$work"
}
