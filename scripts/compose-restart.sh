#!/bin/sh
# Runs the loop of docs/operations.md, "Containers", on three nodes without persistence, beside a holder and a stream of jobs.
# The loop must cost no lock and no job, and must replace no node while another is down. As a control, replacing all nodes at
# once must cost the holder its lock. Takes about four minutes, mostly in pauses.
#
#   scripts/compose-restart.sh NAME      NAME is the tool's image
set -eu

NODES="lock-1 lock-2 lock-3"
NODE_IMAGE=redlock-node:local
LOCK_LOST=74
# The limit of a wait, in seconds.
WAIT_LIMIT=60
image=${1:?the name of the image of redlock}
root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
work=$(mktemp -d)
worker=
export COMPOSE_PROJECT_NAME=redlock-restart-$$ COMPOSE_FILE=nodes.yaml:tool.yaml

main() {
    cd "$work"
    trap clean_up EXIT
    trap 'exit 1' HUP INT TERM
    sh "$root/docker/image.sh" $NODE_IMAGE
    block compose-service | sed "s|your-registry/redlock|$image|" >tool.yaml
    loop=$(block compose-restart)
    write_nodes 1
    # shellcheck disable=SC2086 # a word for each node
    docker compose up -d $NODES
    docker compose run --rm redlock init --yes
    docker compose up -d app
    app=$(docker compose ps -q app)
    await docker exec "$app" redlock inspect held >/dev/null || fail "the holder has got no lock"

    replace_beside_clients
    replace_all_at_once
    replace_while_a_node_is_down
    echo "compose-restart: $(wc -l <jobs) jobs and a holder were not disturbed, and the loop stops if a node is down"
}

replace_beside_clients() {
    write_nodes 2
    run_jobs &
    worker=$!
    eval "$loop"
    touch finished
    wait "$worker" || fail "a job has failed: $(tail jobs.log)"
    worker=
    [ -s jobs ] || fail "no job has run"
    [ "$(versions)" = "2 2 2" ] || fail "the loop has left the versions $(versions)"
    is_running "$app" || fail "the holder was replaced, or has lost its lock: $(docker logs "$app" 2>&1)"
}

replace_all_at_once() {
    write_nodes 3
    # shellcheck disable=SC2086 # a word for each node
    docker compose up -d --no-deps $NODES
    await has_ended "$app" || fail "the holder has kept its lock, although all nodes were replaced at once"
    [ "$(docker wait "$app")" = $LOCK_LOST ] || fail "the holder has ended for another reason: $(docker logs "$app" 2>&1)"
}

# Only the limit of the waits is shorter than in the manual.
replace_while_a_node_is_down() {
    docker compose run --rm redlock nodes wait
    docker compose stop lock-3
    write_nodes 4
    if eval "$(echo "$loop" | sed 's/nodes wait/& --limit 5s/')"; then fail "the procedure succeeds while a node is down"; fi
    [ "$(versions)" = "3 3 3" ] || fail "while a node was down, the loop has left the versions $(versions)"
}

# Writes the nodes, which differ for each version, and an application that depends on them and holds a lock.
write_nodes() {
    echo "networks: { default: { internal: true } }"
    echo "services:"
    for node in $NODES; do
        cat <<END
  $node:
    image: $NODE_IMAGE
    labels: { version: "$1" }
    command: [redis-server, --save, "", --protected-mode, "no"]
END
    done
    cat <<END
  app:
    image: $image
    command: [run, held, --, redlock, serve, --listen, "127.0.0.1:6379", --without-password]
    environment: { REDLOCK_NODES: "redis://lock-1,redis://lock-2,redis://lock-3" }
    depends_on: [lock-1, lock-2, lock-3]
END
} >nodes.yaml

# Each job is a new client, and waits for less than a quarantine.
run_jobs() {
    until [ -e finished ]; do
        docker exec "$app" redlock run --wait 10s job -- redlock --version >>jobs 2>jobs.log || return
        sleep 2
    done
}

versions() {
    for node in $NODES; do
        docker ps --all --format '{{.Label "version"}}' \
            --filter "label=com.docker.compose.project=$COMPOSE_PROJECT_NAME" --filter "label=com.docker.compose.service=$node"
    done | xargs
}

is_running() { [ "$(docker inspect --format '{{.State.Running}}' "$1")" = true ]; }
has_ended() { ! is_running "$1"; }

# Repeats a command until it succeeds.
await() {
    for _ in $(seq $WAIT_LIMIT); do
        if "$@"; then return; fi
        sleep 1
    done
    return 1
}

block() { sh "$root/scripts/named-block.sh" "$root/docs/operations.md" "$1"; }

# Debian 12 has Compose only as a program of its own.
docker() {
    if [ "$1" = compose ] && ! command docker compose version >/dev/null 2>&1; then
        shift
        docker-compose "$@"
    else
        command docker "$@"
    fi
}

clean_up() {
    touch finished
    [ -z "$worker" ] || wait "$worker" || true
    docker compose down --volumes --timeout 0 >/dev/null 2>&1 || true
    rm -rf "$work"
}

fail() {
    echo "compose-restart: $*" >&2
    exit 1
}

main
