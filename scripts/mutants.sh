#!/bin/sh
# Mutation tests of crates/redlock-proto: cargo-mutants changes the code in one place at a time, and the crate's unit tests
# must then fail or hang. crates/redlock-proto/equivalent-mutants.txt lists the exceptions.
#
#   scripts/mutants.sh        all mutants
#   scripts/mutants.sh K/N    the Kth of N parts, counted from 0, each spread over the whole crate
#
# After a run that was interrupted or has left survivors, the next run skips the mutants that are already caught. The
# results are in target/mutants/mutants.out; missed.txt there lists the survivors.
set -eu

cd "$(dirname -- "$0")/.."
crate=crates/redlock-proto
shard=${1:-0/1}
if ! echo "$shard" | grep -qE '^[0-9]+/[0-9]+$' || [ "${shard%/*}" -ge "${shard#*/}" ]; then
    echo "mutants: the part is $shard, but must be K/N with K from 0 to N - 1" >&2
    exit 64
fi
mkdir -p "${CARGO_TARGET_DIR:-target}/mutants"
work=$(cd "${CARGO_TARGET_DIR:-target}/mutants" && pwd)
results=$work/mutants.out
PATH=$PATH:$work/bin
if ! command -v cargo-mutants >/dev/null; then
    cargo install --locked --debug --root "$work" --version '^27.1' cargo-mutants
fi

# The mutants are made in a copy of the crate, in a workspace of its own. The copy has no models, because they take many
# times longer to build and run than the unit tests.
rm -rf "$work/src"
mkdir -p "$work/src/crates"
cp -R "$crate" "$work/src/crates"
cp Cargo.lock "$work/src"
{
    printf '[workspace]\nmembers = ["%s"]\nresolver = "3"\n' "$crate"
    awk '/^\[/ { keep = /^\[workspace\./ } keep' Cargo.toml
    printf '[profile.dev]\ndebug = false\n'
} >"$work/src/Cargo.toml"
grep -v '^stateright' "$crate/Cargo.toml" >"$work/src/$crate/Cargo.toml"
cd "$work/src"
: >"$crate/src/models/mod.rs"

# --iterate skips the mutants that previously_caught.txt names, so that file makes the whole selection. The other options
# cannot: --shard would divide only the remaining mutants, and --exclude-re overlooks those that delete a field.
[ ! -e "$work/passed" ] || rm -rf "$work/passed" "$work/done" "$results"
mkdir -p "$results"
cat "$results/caught.txt" "$results/unviable.txt" "$results/timeout.txt" >>"$work/done" 2>/dev/null || true
cargo mutants --list --colors never --exclude test_util.rs >"$work/all"
sed '/^#/d; /^$/d' "$crate/equivalent-mutants.txt" >"$work/equivalent"
{
    cat "$work/done"
    awk -v k="${shard%/*}" -v n="${shard#*/}" '(NR - 1) % n != k' "$work/all"
    grep -E -f "$work/equivalent" "$work/all" || true
} >"$results/previously_caught.txt"

# Few property test cases, the same for each mutant, and no search for the smallest failing case.
export PROPTEST_CASES=32 PROPTEST_RNG_SEED=1 PROPTEST_MAX_SHRINK_ITERS=0 PROPTEST_DISABLE_FAILURE_PERSISTENCE=1
# RUSTC_BOOTSTRAP unlocks --fail-fast of the test harness.
export RUSTC_BOOTSTRAP=1 RUST_BACKTRACE=0 CARGO_INCREMENTAL=1 CARGO_TARGET_DIR="$work/build"
status=0
# The skipped test is an exhaustive search, which takes as long as all other tests together.
cargo mutants --in-place --iterate --shuffle --exclude test_util.rs --output "$work" --minimum-test-timeout 15 \
    --cargo-arg --lib -- -- -Z unstable-options --fail-fast --skip a_change_back_that_nodes_have_missed || status=$?

# Status 3 says that some mutants made the tests hang, which counts as caught.
if [ "$status" -eq 3 ] && [ ! -s "$results/missed.txt" ]; then
    status=0
fi
[ "$status" -ne 0 ] || : >"$work/passed"
exit "$status"
