#!/bin/sh
# Tests the example service in examples/shop with `redlock chaos`.
#
#   scripts/shop.sh compose REDLOCK SHOP     as containers, beside docker nodes; MISTAKE plants a mistake, and REPORT names
#                                            the report's directory
#   scripts/shop.sh mistakes REDLOCK SHOP    as processes: the correct shop has to be clean with each of SEEDS (5) seeds,
#                                            and each mistake has to be found with four seeds in five; VARIANTS selects
#                                            some of them, and JOBS (3) is the number of simultaneous runs
#
# REDLOCK and SHOP are the paths of the two programs.
set -eu

MISTAKES="no-lock reads-before-lock ignores-token ignores-loss fences-only-write proceeds-on-error \
ends-on-error ends-on-outage leaks-guard opposite-order"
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
    trap '$program down --volumes --timeout 1 >/dev/null 2>&1' EXIT
    $program down --volumes --timeout 1 >/dev/null 2>&1
    $program up --detach
    "$redlock" chaos --yes --scenario service --report "${REPORT:-target/shop}" \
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
            play "$variant" "$seed" &
            started=$((started + 1))
            if [ $((started % ${JOBS:-3})) = 0 ]; then wait; fi
        done
    done
    wait
    status=0
    most=$(((seeds * 4 + 4) / 5))
    for variant in $variants; do
        case $variant in
            correct) expect correct '^CLEAN.*no bug of your service' "$seeds" ;;
            ends-on-*) expect "$variant" 'repeatedly, but stopped' $most ;;
            leaks-guard) expect "$variant" 'has not changed hands' $most ;;
            opposite-order) expect "$variant" 'deadlock at' $most ;;
            *) expect "$variant" 'the check failed: .* broken' $most ;;
        esac || status=1
    done
    return $status
}

play() {
    database=$runs/$1-$2.db
    # shellcheck disable=SC2086 # the correct shop has no argument for a mistake
    "$redlock" --quiet chaos --scenario service --seed "$2" --check "'$shop' check '$database'" \
        -- "$shop" serve "$database" ${1#correct} >"$runs/$1-$2.verdict" 2>/dev/null || true
}

# Prints how many verdicts of a variant match a pattern, and the other verdicts. Fails if fewer match than required.
expect() {
    count=$(grep -l "$2" "$runs/$1"-*.verdict | wc -l)
    if [ "$1" = correct ]; then outcome=clean; else outcome=found; fi
    printf '%-18s %s with %d of %d seeds\n' "$1" "$outcome" "$count" "$seeds"
    for verdict in "$runs/$1"-*.verdict; do grep -q "$2" "$verdict" || cat "$verdict"; done
    [ "$count" -ge "$3" ]
}

case $1 in
    compose) compose ;;
    mistakes) mistakes ;;
    *) echo "shop: the head of scripts/shop.sh says how to call it" >&2 && exit 64 ;;
esac
