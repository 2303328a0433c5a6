#!/bin/sh
# The checks that take too long for each change. Runs them one after the other, goes on after a failure, and ends with a
# table: part, verdict, time. What passed on the same sources is not run again, so that an interrupted run can be resumed.
# A part that takes three times as long as it should is stopped, and has failed.
#
#   scripts/deep.sh                      all parts
#   scripts/deep.sh NAME...              these, whether they have passed or not
#   scripts/deep.sh --since REV MINUTES  those whose files have changed since REV, the shortest first, as long as the time
#                                        allows
#   scripts/deep.sh --list               prints the parts
#
# The output of each part is in target/deep/NAME.log.
set -eu

# Fields: name, minutes on two cores with nothing built, files that it checks, command. Sorted by minutes.
# crates/redlock-proto counts as a part of the library, with the name src/proto.
parts() {
    cat <<'END'
alerts       1  docs/prometheus|tests/alerts             sh scripts/alerts.sh
deny         1  Cargo|deny                               sh scripts/deny.sh
stores       3  examples/stores|src/fenced|docs/fencing  sh scripts/stores.sh
features     3  src|Cargo                                make features
examples     4  examples                                 cargo test --locked -p redlock-examples
schedules    5  src                                      make schedules
differential 5  crates/redlock-sim|src/node/commands     cargo test --locked -p redlock-sim
fuzz         5  src/config|src/node|src/proto|fuzz       make fuzz
foreign      5  tests/foreign|docs/key-formats           make foreign
docker       5  docker|crates/redlock-testing            make docker-test
planted      6  src/verification/planted|crates/redlock-lab make planted
released     6  src|tests/released                       make released
shop         6  examples/shop|crates/redlock-lab/src/chaos/service make shop shop-mistakes SEEDS=1
counts       8  src|benches|Cargo                        cargo test --release --locked -p redlock-bench --test '*' && make counts
newest       8  Cargo                                    sh scripts/newest.sh
image        9  Dockerfile|scripts/image|crates/redlock-cli sh scripts/image.sh redlock:local && sh scripts/image-test.sh redlock:local
platforms    12 src|crates|Cargo|scripts/platforms|tests/platforms sh scripts/platforms.sh
model        30 src/proto                                make model
sim-bugs     30 src                                      make sim-bugs
simulation   45 src                                      make sim SEEDS=100000
servers      60 src/node|scripts/servers|scripts/matrix  make matrix
mutants      90 src/proto                                make mutants
END
}

cd "$(dirname -- "$0")/.."
logs=${CARGO_TARGET_DIR:-target}/deep
mkdir -p "$logs"
table=$logs/table
: >"$table"

main() {
    case ${1:-} in
        --list) parts | awk '{ print $1 }' ;;
        --since) since "$2" "$3" ;;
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
            play "$name"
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
    for name in "$@"; do play "$name"; done
    end
}

since() {
    git rev-parse --quiet --verify "$1^{commit}" >/dev/null || {
        echo "deep: $1 is no commit" >&2
        exit 64
    }
    until=$(($(date +%s) + $2 * 60))
    parts >"$logs/parts"
    while read -r name minutes files _; do
        git diff --name-only "$1" | sed 's|^crates/redlock-proto|src/proto|' | grep -qE "^($files)" || continue
        if [ $(($(date +%s) + minutes * 60)) -gt "$until" ]; then
            row "$name" "no time: it takes $minutes min" 0
        else
            play "$name"
        fi
    done <"$logs/parts"
    end
}

# The sources as they are, committed or not.
sources() {
    { git rev-parse 'HEAD^{tree}' && git diff HEAD; } | git hash-object --stdin
}

play() {
    name=$1 log=$logs/$1.log began=$(date +%s)
    command=$(parts | sed -n "s/^$name  *[0-9]*  *[^ ]*  *//p")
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
        0) verdict=passed && sources >"$logs/$name.passed" ;;
        124) verdict="FAILED: not done after $limit min, see $log" && rm -f "$logs/$name.passed" && tail -n 15 "$log" ;;
        "$MISSING") verdict="not here: $(tail -n 1 "$log")" ;;
        *) verdict="FAILED ($status), see $log" && rm -f "$logs/$name.passed" && tail -n 15 "$log" ;;
    esac
    row "$name" "$verdict" $(($(date +%s) - began))
}

# Exit code of a part that needs something that this machine does not have.
MISSING=69

row() {
    printf '%-13s %5s  %s\n' "$1" "$(printf '%d:%02d' $(($3 / 60)) $(($3 % 60)))" "$2" | tee -a "$table"
}

end() {
    printf '\npart           time  verdict\n'
    cat "$table"
    ! grep -q FAILED "$table"
}

main "$@"
