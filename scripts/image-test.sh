#!/bin/sh
# Tests `doctor`, `run` and `serve` in the tool's image against the docker nodes, with a read-only root file system and
# without capabilities. The nodes are addressed by name, which tests the resolver of the static program.
#
#   scripts/image-test.sh NAME
set -eu

SERVER=redlock-image-test
NODES=$(for i in 1 2 3 4 5; do echo "redis://node-$i"; done | paste -s -d , -)
image=$1
here=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)

fail() {
    echo "image-test: $*" >&2
    exit 1
}

container() {
    docker run --read-only --cap-drop ALL --security-opt no-new-privileges --network redlock-nodes \
        --env REDLOCK_NODES="$NODES" --env REDLOCK_NODE_TIMEOUT=2s --env REDLOCK_CONNECT_TIMEOUT=4s "$@"
}

# expect CODE ARGUMENT...: runs the tool, which has to exit with CODE.
expect() {
    expected=$1 status=0
    shift
    container --rm "$image" "$@" || status=$?
    [ "$status" -eq "$expected" ] || fail "redlock $* has exited with $status, not $expected"
}

ask_server() {
    docker exec redlock-node-1 redis-cli -h $SERVER "$@"
}

# Nodes that were running before this test stay.
if docker container inspect redlock-node-1 >/dev/null 2>&1; then nodes=kept; else nodes=ours; fi
clean_up() {
    docker rm --force $SERVER >/dev/null 2>&1 || true
    [ $nodes = kept ] || sh "$here/docker/nodes.sh" down >/dev/null 2>&1
}
trap clean_up EXIT
trap 'exit 1' HUP INT TERM
sh "$here/docker/nodes.sh" up durable >/dev/null

expect 0 nodes wait
expect 0 doctor
# The command finds the lock held, and afterwards it is free.
expect 0 run image-test -- redlock inspect image-test
expect 1 inspect image-test
expect 0 docs operations restart
# The laboratory is left out.
expect 64 demo

container --detach --name $SERVER "$image" serve --listen 0.0.0.0:6379 --without-password >/dev/null
tries=0
until [ "$(ask_server SET image-test first NX PX 60000 2>&1)" = OK ]; do
    tries=$((tries + 1))
    [ $tries -lt 30 ] || fail "serve grants no lock: $(docker logs $SERVER 2>&1)"
    sleep 1
done
[ -z "$(ask_server SET image-test second NX PX 60000)" ] || fail "serve has not refused a lock that is held"
expect 75 run --no-wait image-test -- redlock --version
[ "$(ask_server DEL image-test)" = 1 ] || fail "serve has not released the lock"
[ "$(docker top $SERVER -o uid,pid | awk 'NR == 2 { print $1 }')" = 65534 ] || fail "serve does not run as user 65534"
docker cp $SERVER:/etc/ssl/certs/ca-certificates.crt - | grep -aq 'BEGIN CERTIFICATE' || fail "there are no CA certificates"
docker stop $SERVER >/dev/null
[ "$(docker inspect --format '{{.State.ExitCode}}' $SERVER)" = 0 ] || fail "serve has not ended cleanly at SIGTERM"
echo "image-test: doctor, run and serve work in $image"
