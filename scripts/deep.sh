#!/bin/sh
# The checks that take too long for each change. Runs them one after the other, continues after a failure, and ends with
# a table: part, verdict, time. A part that passed on the same sources is not run again, so that an interrupted run can
# be resumed. A part that takes three times as long as it should is stopped, and has failed. The exit code is 0 only if
# every part has passed, so a part that cannot run on this machine fails the run too.
#
#   scripts/deep.sh                      all parts
#   scripts/deep.sh NAME...              these, whether they have passed or not
#   scripts/deep.sh --list               prints the parts
#
# The output of each part is in target/deep/NAME.log.
set -eu

# Exit code of a part that needs something that this machine does not have. The tool `redlock`, whose exit codes the parts
# pass on, does not use it.
export MISSING=99

# Fields: name, estimated minutes on two cores, command. Sorted by minutes. These checks are too long for this list:
# `make mutants`, `make sim SEEDS=100000`, `make matrix` and `make platforms` for all platforms.
parts() {
    cat <<'END'
alerts       1  sh scripts/alerts.sh
deny         1  sh scripts/deny.sh
stores       4  sh scripts/stores.sh
recovery     4  make tool && bash scripts/recovery.sh "${CARGO_TARGET_DIR:-target}/debug/redlock"
features     4  make features
counts       4  valgrind --version || exit $MISSING; make counts
shop         5  make shop shop-mistakes SEEDS=1 VARIANTS='correct ignores-token ends-on-outage'
schedules    5  make schedules
fuzz         5  make fuzz
platforms    5  sh scripts/platforms.sh musl
planted      6  make planted
simulation   6  make sim SEEDS=2000
image        6  sh scripts/image.sh redlock:local && sh scripts/image-test.sh redlock:local
docker       8  make docker-test
maintenance  10 make tool && bash scripts/maintenance.sh "${CARGO_TARGET_DIR:-target}/debug/redlock"
histories    10 make histories
newest       10 sh scripts/newest.sh --test contract --test tool
sim-bugs     10 make sim-bugs
released     14 make released
model        45 make model
END
}

cd "$(dirname -- "$0")/.."
logs=${CARGO_TARGET_DIR:-target}/deep
mkdir -p "$logs"
table=$logs/table
start=$(date +%s)
: >"$table"

main() {
    case ${1:-} in
        --list) parts | awk '{ print $1 }' ;;
        -*) echo "deep: no such option: $1; the head of scripts/deep.sh lists them" >&2 && exit 64 ;;
        '') all ;;
        *) named "$@" ;;
    esac
}

all() {
    for name in $(parts | awk '{ print $1 }'); do
        if [ "$(cat "$logs/$name.passed" 2>/dev/null)" = "$(sources)" ]; then
            row "$name" "passed before, on the same sources" 0
        else
            run_part "$name"
        fi
    done
    end
}

named() {
    for name in "$@"; do
        parts | grep -q "^$name " || {
            echo "deep: there is no part $name; scripts/deep.sh --list prints them" >&2
            exit 64
        }
    done
    for name in "$@"; do run_part "$name"; done
    end
}

# The sources as they are, committed or not.
sources() {
    {
        git rev-parse 'HEAD^{tree}'
        git diff HEAD
        git ls-files --others --exclude-standard | git hash-object --stdin-paths
    } | git hash-object --stdin
}

run_part() {
    name=$1 log=$logs/$1.log began=$(date +%s) tested=$(sources)
    rm -f "$logs/$name.passed"
    command=$(parts | sed -n "s/^$name  *[0-9]*  *//p")
    limit=$((3 * $(parts | sed -n "s/^$name  *\([0-9]*\) .*/\1/p")))
    echo "deep: $name: $command (output in $log)"
    perl scripts/timeout.pl "$limit" sh -c "$command" >"$log" 2>&1 </dev/null &
    pid=$!
    trap 'kill "$pid" 2>/dev/null; exit 130' INT TERM
    tick=0
    while kill -0 "$pid" 2>/dev/null; do
        sleep 1
        tick=$((tick + 1))
        [ $((tick % 60)) -ne 0 ] || echo "deep: $name: $((tick / 60)) min: $(tail -n 1 "$log" | cut -c 1-100)"
    done
    status=0
    wait "$pid" || status=$?
    trap - INT TERM
    case $status in
        0) verdict=passed && echo "$tested" >"$logs/$name.passed" ;;
        124) verdict="FAILED: not done after $limit min, see $log" && tail -n 15 "$log" ;;
        "$MISSING") verdict="NOT RUN: $(tail -n 1 "$log")" ;;
        *) verdict="FAILED ($status), see $log" && tail -n 15 "$log" ;;
    esac
    row "$name" "$verdict" $(($(date +%s) - began))
}

row() {
    printf '%-13s %5s  %s\n' "$1" "$(printf '%d:%02d' $(($3 / 60)) $(($3 % 60)))" "$2" | tee -a "$table"
}

end() {
    printf '\npart           time  verdict\n'
    cat "$table"
    row total "" $(($(date +%s) - start))
    ! grep -q -e FAILED -e 'NOT RUN' "$table"
}

main "$@"
