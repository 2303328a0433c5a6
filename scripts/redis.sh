#!/bin/sh
# Runs an empty Redis for development until Ctrl-C, for `make redis`. It is declared new, as by `redlock init`, so it
# grants locks at once.
#
#   scripts/redis.sh [PORT]    by default 6379
set -eu

server=${REDIS_SERVER:-$(command -v redis-server || command -v valkey-server)}
cli=$(command -v redis-cli || command -v valkey-cli)
port=${1:-6379}
directory=$(mktemp -d)
"$server" --bind 127.0.0.1 --port "$port" --dir "$directory" --unixsocket "$directory/socket" --save '' \
    --logfile "$directory/log" &
pid=$!
trap 'kill $pid 2>/dev/null && wait $pid || true; rm -rf "$directory"' EXIT
trap 'exit 130' HUP INT TERM

# Through the socket, because the port may belong to another server, which may have lost locks.
until "$cli" -s "$directory/socket" HSET redlock-quorum:node declared 1 >/dev/null 2>&1; do
    kill -0 $pid 2>/dev/null || { tail -n 2 "$directory/log" >&2 && exit 1; }
    sleep 0.05
done
echo "redis://localhost:$port is ready; press Ctrl-C to stop it and to remove its data"
wait $pid
