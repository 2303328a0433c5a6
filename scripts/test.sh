#!/bin/sh
# Runs all tests, for `make test`. The arguments are the command `cargo test` with its options.
#
# Cargo runs one test program after another, and most of them wait for servers. So the searches, which need only CPU time,
# run beside them, at a priority that delays no server.
set -eu

# Filters for the tests without real time. Every other test runs in the foreground.
searches='simulation:: native_tests:: fairness:: models:: history_tests::'

"$@" --no-run
log=$(mktemp)
trap 'rm -f "$log"' EXIT
trap 'exit 130' INT TERM
# shellcheck disable=SC2086 # a list of words
env -u RUST_TEST_THREADS nice -n 19 "$@" --tests -- $searches >"$log" 2>&1 &

failed=
# shellcheck disable=SC2046,SC2086 # a list of words
"$@" -- $(printf -- '--skip %s ' $searches) || failed="the tests before the searches"
echo "test: waiting for the searches: $searches"
wait $! || failed="${failed:+$failed and }the searches"
grep -v -e '^$' -e '^ *Running ' -e '^running 0 tests' -e '^test result: ok\. 0 passed' "$log"
[ -z "$failed" ] || { echo "test: FAILED: see the failures of $failed" >&2 && exit 1; }
echo "test: all passed"
