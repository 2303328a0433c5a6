#!/bin/sh
# Tests the example service in examples/shop with `redlock chaos`.
#
#   scripts/shop.sh compose REDLOCK SHOP     as containers, beside docker nodes; MISTAKE plants a mistake, SCENARIO is
#                                            service, lock-errors or a file, and REPORT names the report's directory
#   scripts/shop.sh mistakes REDLOCK SHOP    as processes: the correct shop has to be clean with each of SEEDS (5) seeds,
#                                            and each mistake has to be found with four seeds in five; VARIANTS selects
#                                            some of them, and JOBS (3) is the number of simultaneous runs. The correct shop
#                                            and proceeds-on-error also get the scenario lock-errors, and the manual's
#                                            check of pauses, which needs sqlite3
#
# REDLOCK and SHOP are the paths of the two programs.
set -eu

MISTAKES="no-lock reads-before-lock ignores-token ignores-loss fences-only-write proceeds-on-error \
ends-on-error ends-on-outage leaks-guard opposite-order panics-on-loss"
CLEAN='^CLEAN.*no bug of your service'
BROKEN='the check failed: .* broken'
here=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
redlock=$2
shop=$3
trap 'exit 1' HUP INT TERM

compose() {
    case " $MISTAKES " in
        *" ${MISTAKE:-no-lock} "*) ;;
        *) echo "shop: MISTAKE is one of: $MISTAKES" >&2 && exit 64 ;;
    esac
    project=redlock-shop
    program=docker-compose
    if docker compose version >/dev/null 2>&1; then program="docker compose"; fi
    # One image has the server and the shop, so that no registry is needed.
    sh "$here/docker/image.sh" redlock-shop:local "$shop"
    export SHOP_IMAGE=redlock-shop:local REDLOCK_NODE_IMAGE=redlock-shop:local
    export COMPOSE_PROJECT_NAME=$project COMPOSE_FILE="$here/examples/shop/compose.yaml"
    if [ "${SCENARIO:-}" = lock-errors ]; then export REDLOCK_RETRY__STRATEGY=fixed REDLOCK_RETRY__ATTEMPTS=1; fi
    trap '$program down --volumes --timeout 1 >/dev/null 2>&1' EXIT
    $program down --volumes --timeout 1 >/dev/null 2>&1
    $program up --detach
    "$redlock" chaos --yes --scenario "${SCENARIO:-service}" --report "${REPORT:-target/shop}" \
        --nodes compose:$project --instances compose:$project/shop \
        --check "$program exec -T shop shop check /data/shop.db"
}

mistakes() {
    seeds=${SEEDS:-5}
    runs=$(mktemp -d)
    trap 'wait; rm -rf "$runs"' EXIT
    started=0
    variants=${VARIANTS:-correct $MISTAKES}
    for seed in $(seq "$seeds"); do
        echo "shop: seed $seed of $seeds" >&2
        for variant in $variants; do
            start service "$variant" "$seed"
            case $variant in correct | proceeds-on-error) start lock-errors "$variant" "$seed" ;; esac
        done
    done
    wait
    status=0
    most=$(((seeds * 4 + 4) / 5))
    for variant in $variants; do
        case $variant in
            correct)
                expect service correct "$CLEAN" "$seeds"
                expect lock-errors correct "$CLEAN" "$seeds"
                expect_pause_check correct passed
                ;;
            proceeds-on-error)
                expect service "$variant" "$BROKEN" $most
                expect lock-errors "$variant" "$BROKEN" "$seeds"
                expect_pause_check "$variant" failed
                ;;
            ends-on-*) expect service "$variant" 'repeatedly, but stopped' $most ;;
            leaks-guard) expect service "$variant" 'has held .* waited for it' $most ;;
            opposite-order) expect service "$variant" 'possible deadlock at' $most ;;
            panics-on-loss) expect service "$variant" 'exited with code 101' $most ;;
            *) expect service "$variant" "$BROKEN" $most ;;
        esac
    done
    return $status
}

# start SCENARIO VARIANT SEED: starts a run in a directory of its own, and waits once JOBS runs have been started.
start() {
    run=$runs/$2/$3/$1
    mkdir -p "$run"
    # shellcheck disable=SC2086 # the correct shop has no argument for a mistake
    "$redlock" --quiet chaos --scenario "$1" --seed "$3" --check "'$shop' check '$run/shop.db'" \
        -- "$shop" serve "$run/shop.db" ${2#correct} >"$run.verdict" 2>/dev/null &
    started=$((started + 1))
    if [ $((started % ${JOBS:-3})) = 0 ]; then wait; fi
}

# expect TEST VARIANT PATTERN LEAST: prints how many verdicts match, and the other verdicts. Sets status if too few match.
expect() {
    count=$(grep -l "$3" "$runs/$2"/*/"$1.verdict" | wc -l)
    if [ "$2" = correct ]; then outcome=clean; else outcome=found; fi
    printf '%-18s %s with %d of %d seeds (%s)\n' "$2" "$outcome" "$count" "$seeds" "$1"
    for verdict in "$runs/$2"/*/"$1.verdict"; do grep -q "$3" "$verdict" || cat "$verdict"; done
    [ "$count" -ge "$4" ] || status=1
}

# expect_pause_check VARIANT RESULT: runs the manual's check on the data that the scenario service has left.
expect_pause_check() {
    if ! command -v sqlite3 >/dev/null; then
        printf '%-18s NOT RUN, because sqlite3 is missing (pause-check)\n' "$1"
        return
    fi
    check=$(sh "$here/scripts/named-block.sh" "$here/docs/chaos-service.md" pause-check)
    for run in "$runs/$1"/*; do
        (cd "$run/service" && sh -c "$check" && echo passed || echo failed) >"$run/pause-check.verdict"
    done
    expect pause-check "$1" "^$2" "$seeds"
}

case $1 in
    compose) compose ;;
    mistakes) mistakes ;;
    *) echo "shop: the head of scripts/shop.sh says how to call it" >&2 && exit 64 ;;
esac
