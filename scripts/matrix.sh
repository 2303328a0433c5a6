#!/bin/sh
# Runs the contract tests, and a minute of random faults, against each server that scripts/servers.sh has built, and
# writes the table in docs/servers.md. A failure is written to the table as well, and makes this script fail at the end.
#
#   scripts/matrix.sh             every server in target/servers
#   scripts/matrix.sh NAME...     only these; the rows of the others stay unchanged
#
# TESTED has cargo's arguments for the packages. SUITE=all runs all tests of `make test`. Kvrocks always gets only the
# contract tests, without those in tests/contract/not-on-kvrocks.txt. The table says so, and counts what was left out.
# The outputs are in target/matrix/NAME-tests.log and NAME-chaos.log.
set -eu

# Long enough for a busy machine. Tests that hang are a result and do not stop the matrix.
MINUTES=30
CHAOS_SECONDS=60

# As in .ci/run, whose build this script then reuses.
export CARGO_INCREMENTAL=0

here=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
logs=$here/target/matrix
document=$here/docs/servers.md
not_on_kvrocks=tests/contract/not-on-kvrocks.txt

main() {
    cd "$here"
    case ${SUITE:=contract} in all | contract) ;; *) fail "SUITE is all or contract, not $SUITE" ;; esac
    mkdir -p "$logs"
    if [ $# -gt 0 ]; then
        sed -n '/^<!-- begin: make matrix -->/,/^<!-- end: make matrix -->/ { /^| [A-Z]/ p }' "$document" >"$logs/rows"
    else
        : >"$logs/rows"
        # shellcheck disable=SC2046 # names without spaces
        set -- $(built)
    fi
    [ $# -gt 0 ] || fail "there is no server in target/servers; make servers builds them"
    # With a test, so that the tool gets the same features and is not compiled twice.
    # shellcheck disable=SC2086 # several arguments
    "${CARGO:-cargo}" build --quiet $TESTED --bin redlock --test contract
    library=$(sed -n 's/^version = "\([^"]*\)".*/\1/p' Cargo.toml)
    git diff --quiet HEAD -- . ':!docs' ':!tests/passes.txt' ':!tests/released/api.txt' || library="$library, modified"
    failed=
    for name in "$@"; do
        REDIS_SERVER=$(sh scripts/servers.sh --path "$name")
        export REDIS_SERVER
        version=$(cat "target/servers/$name/version")
        case $name in
            kvrocks-*)
                tests=$(kvrocks_tests)
                chaos=$(chaos --set dangerous_allow_lost_writes=true)
                ;;
            *)
                tests=$(tests "$SUITE")
                chaos=$(chaos)
                ;;
        esac
        row="| $version | $tests | $chaos | $library |"
        say "$row"
        case $row in *\*\**) failed="$failed $name" ;; esac
        write
    done
    [ -z "$failed" ] || fail "not as it should be:$failed; the logs are in target/matrix"
}

built() {
    for file in target/servers/*/version; do
        [ ! -f "$file" ] || basename "${file%/version}"
    done
}

# Runs a suite, and prints the cell of the table. Further arguments go to the test programs.
tests() {
    log=$logs/$name-tests.log status=0 only=
    [ "$1" = all ] || only="--test $1"
    printf '%s' "${only:+$1 tests: }"
    shift
    # shellcheck disable=SC2086 # several arguments
    perl scripts/timeout.pl "$MINUTES" "${CARGO:-cargo}" test --no-fail-fast $TESTED $only -- --show-output "$@" >"$log" 2>&1 </dev/null || status=$?
    # shellcheck disable=SC2046 # three numbers
    set -- $(sed -n 's/^test result: .* \([0-9]*\) passed; \([0-9]*\) failed;.* \([0-9]*\) filtered out;.*/\1 \2 \3/p' "$log" |
        awk '{ passed += $1; failed += $2; filtered += $3 } END { print passed + 0, failed + 0, filtered + 0 }')
    skipped=$(grep -c '^SKIPPED' "$log" || true)
    [ "$status" -ne 0 ] || [ "$1" -gt 0 ] || status=1 # no test has run
    case $status in
        0) echo "passed$([ "$skipped" -eq 0 ] || echo ", $skipped parts skipped")$([ "$3" -eq 0 ] || echo ", $3 do not apply")" ;;
        124) echo "**no end within $MINUTES min**" ;;
        *) echo "**$2 failed, $1 passed**" ;;
    esac
}

# Runs the contract tests that apply to Kvrocks. The test of a mixed quorum gets a Redis and a Valkey as its other nodes.
kvrocks_tests() {
    redis=$(command -v redis-server) || fail "$name needs redis-server on the PATH, for a mixed quorum"
    valkey=$(built | grep '^valkey' | tail -n 1)
    [ -n "$valkey" ] || fail "$name needs a Valkey, for a mixed quorum; make servers SERVERS=valkey-8.0 gets one"
    OTHER_SERVERS=$redis:$(sh scripts/servers.sh --path "$valkey")
    export OTHER_SERVERS
    # shellcheck disable=SC2086 # several arguments
    "${CARGO:-cargo}" test --quiet $TESTED --test contract -- --list >"$logs/tests" || fail "the tests cannot be listed"
    patterns=$(sed '/^#/ d' "$not_on_kvrocks")
    for pattern in $patterns; do
        grep -qF -e "$pattern" "$logs/tests" || fail "$not_on_kvrocks has $pattern, which matches no test"
        set -- "$@" --skip "$pattern"
    done
    tests contract "$@"
}

# Runs the random faults, and prints the cell of the table. The arguments go to `redlock chaos`.
chaos() {
    if perl scripts/timeout.pl "$MINUTES" "${CARGO_TARGET_DIR:-target}/debug/redlock" chaos --scenario random \
        --duration "${CHAOS_SECONDS}s" --clients 6 "$@" >"$logs/$name-chaos.log" 2>&1 </dev/null; then
        echo "$CHAOS_SECONDS s: clean"
    else
        echo "$CHAOS_SECONDS s: **not clean**"
    fi
}

# Replaces the row of the same minor version with the new row, and writes the table between its two marks in the document.
write() {
    { grep -vF "| ${version%.*}." "$logs/rows" || true; echo "$row"; } | sort -V -o "$logs/rows"
    { printf '| server | tests | chaos | library |\n|---|---|---|---|\n' && cat "$logs/rows"; } >"$logs/table"
    sed -e "/^<!-- begin: make matrix -->/r $logs/table" \
        -e '/^<!-- begin: make matrix -->/,/^<!-- end: make matrix -->/ { /^|/ d }' "$document" >"$logs/document"
    cp "$logs/document" "$document"
}

say() {
    echo "matrix: $*" >&2
}

fail() {
    say "$@"
    exit 1
}

main "$@"
