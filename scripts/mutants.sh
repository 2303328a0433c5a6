#!/bin/sh
# Mutation tests of crates/redlock-proto: cargo-mutants lists changes of the code, and the crate's unit tests must fail or
# hang after each. crates/redlock-proto/equivalent-mutants.txt lists the exceptions.
#
#   scripts/mutants.sh                     all mutants
#   scripts/mutants.sh lease votes/round   the mutants under these path prefixes, relative to the crate's src/
#   SHARD=K/N scripts/mutants.sh           the Kth of N parts, counted from 0, each spread over all selected paths
#
# After a run that was interrupted or has left survivors, the next run skips the mutants that are already caught. The
# file target/mutants/outcomes has these results; delete it to test all mutants again.
set -eu

cd "$(dirname -- "$0")/.."
root=$PWD
crate=crates/redlock-proto
shard=${SHARD:-0/1}
if ! echo "$shard" | grep -qE '^[0-9]+/[0-9]+$' || [ "${shard%/*}" -ge "${shard#*/}" ]; then
    echo "mutants: the part is $shard, but must be K/N with K from 0 to N - 1" >&2
    exit 64
fi
mkdir -p "${CARGO_TARGET_DIR:-target}/mutants"
work=$(cd "${CARGO_TARGET_DIR:-target}/mutants" && pwd)
outcomes=$work/outcomes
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
    awk '/^\[/ { keep = /^\[workspace\.(package|dependencies)/ } keep' Cargo.toml
    printf '[workspace.lints.rust]\nwarnings = "allow"\n'
    printf '[profile.dev]\ndebug = false\n'
} >"$work/src/Cargo.toml"
grep -v '^stateright' "$crate/Cargo.toml" >"$work/src/$crate/Cargo.toml"
cd "$work/src"
: >"$crate/src/models/mod.rs"

cargo mutants --list --colors never >"$work/all"
sed '/^#/d; /^$/d' "$crate/equivalent-mutants.txt" >"$work/equivalent"
[ $# -gt 0 ] || set -- ""
for path; do
    grep -F "$crate/src/$path" "$work/all" || {
        echo "mutants: $crate/src/$path has no mutants" >&2
        exit 64
    }
done >"$work/in-paths"
grep -v "^$crate/src/test_util" "$work/in-paths" | grep -vE -f "$work/equivalent" |
    awk -v k="${shard%/*}" -v n="${shard#*/}" '!seen[$0]++ && count++ % n == k' >"$work/selected"

[ ! -e "$work/passed" ] || rm -f "$work/passed" "$outcomes"
touch "$outcomes"

# Prints the selected mutants that have this outcome.
with_outcome() {
    sed -n "s/^$1 //p" "$outcomes" | sort -u | grep -xF -f "$work/selected" || true
}

update_remaining() {
    { with_outcome caught && with_outcome unviable; } >"$work/done"
    grep -vxF -f "$work/done" "$work/selected" >"$work/remaining" || true
}

# Few property test cases, the same for each mutant, and no search for the smallest failing case.
export PROPTEST_CASES=32 PROPTEST_RNG_SEED=1 PROPTEST_MAX_SHRINK_ITERS=0 PROPTEST_DISABLE_FAILURE_PERSISTENCE=1
# RUSTC_BOOTSTRAP unlocks --fail-fast of the test harness.
export RUSTC_BOOTSTRAP=1 RUST_BACKTRACE=0 CARGO_INCREMENTAL=1 CARGO_TARGET_DIR="$work/build"
update_remaining
cargo mutants --list --json >"$work/all.json"
perl "$root/scripts/test-mutants.pl" "$work/all.json" "$work/remaining" | tee -a "$outcomes"
update_remaining

echo "mutants: $(with_outcome caught | grep -c .) caught, $(with_outcome unviable | grep -c .) unviable"
if [ -s "$work/remaining" ]; then
    echo "mutants: $(grep -c . "$work/remaining") have survived, or were not tested:"
    cat "$work/remaining"
    exit 2
fi
: >"$work/passed"
