#!/bin/sh
# Mutation tests of crates/redlock-proto: cargo-mutants changes the code in one place at a time, and the crate's unit tests
# must then fail or hang. crates/redlock-proto/equivalent-mutants.txt lists the exceptions.
#
#   scripts/mutants.sh                     all mutants
#   scripts/mutants.sh lease votes/round   the mutants under these path prefixes, relative to the crate's src/
#   SHARD=K/N scripts/mutants.sh           the Kth of N parts, counted from 0, each spread over all selected paths
#
# After a run that was interrupted or has left survivors, the next run skips the mutants that are already caught. The
# file target/mutants/remaining lists the survivors, and target/mutants/mutants.out has their diffs and logs.
set -eu

cd "$(dirname -- "$0")/.."
crate=crates/redlock-proto
shard=${SHARD:-0/1}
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

[ ! -e "$work/passed" ] || rm -rf "$work/passed" "$work/caught" "$work/unviable" "$results"
mkdir -p "$results"

# Few property test cases, the same for each mutant, and no search for the smallest failing case.
export PROPTEST_CASES=32 PROPTEST_RNG_SEED=1 PROPTEST_MAX_SHRINK_ITERS=0 PROPTEST_DISABLE_FAILURE_PERSISTENCE=1
# RUSTC_BOOTSTRAP unlocks --fail-fast of the test harness.
export RUSTC_BOOTSTRAP=1 RUST_BACKTRACE=0 CARGO_INCREMENTAL=1 CARGO_TARGET_DIR="$work/build"
# The tests take about 3 s of CPU time, and count as hung after 20 s. Unlike a timeout, that limit does not depend on the
# machine's load. A mutant that reaches the timeout of cargo-mutants does not count as caught.
# The slower client tests run last.
mkdir .cargo
cat >.cargo/config.toml <<'END'
[target.'cfg(unix)']
runner = ["sh", "-c", 'ulimit -c 0 && ulimit -S -t 20 && "$0" "$@" --skip client_tests && exec "$0" "$@" client_tests']
END

# Saves the results of the last call of cargo-mutants, and lists the selected mutants that remain.
update_remaining() {
    for outcome in caught unviable; do
        touch "$work/$outcome" "$results/$outcome.txt"
        sort -u -o "$work/$outcome" "$work/$outcome" "$results/$outcome.txt"
    done
    grep -vxF -f "$work/caught" -f "$work/unviable" "$work/selected" >"$work/remaining" || true
}

# Tests the remaining mutants that match the regular expression $1.
test_mutants() {
    grep "$1" "$work/remaining" >"$work/batch" || return 0
    # --iterate skips the mutants that previously_caught.txt names, so that file makes the whole selection. The other
    # options cannot: --shard would divide only the remaining mutants, and --exclude-re overlooks those that delete a field.
    grep -vxF -f "$work/batch" "$work/all" >"$results/previously_caught.txt"
    # The skipped tests are searches, which take several times as long as all other tests together.
    cargo mutants --in-place --iterate --output "$work" --timeout 600 --cargo-arg --lib -- -- -Z unstable-options \
        --fail-fast --skip history_tests --skip a_change_back_that_nodes_have_missed ||
        case $? in
        2 | 3) ;; # survivors or timeouts, which remain
        *) exit 1 ;;
        esac
    update_remaining
}

# Compiles only the tests below the path $1. The other test modules stay, because they also define shared helpers.
enable_tests() {
    find "$crate/src" -name '*.rs' | while read -r file; do
        case $file in
        "$1".rs | "$1"/*) edit='s/#\[cfg(any())\]/#[test]/' ;;
        *) edit='s/#\[test\]/#[cfg(any())]/' ;;
        esac
        sed "$edit" "$file" >"$work/edited"
        mv "$work/edited" "$file"
    done
}

# A module's own tests catch most of its mutants, and build in about half the time. Only their survivors get all tests.
update_remaining
modules=$(sed 's/\.rs:.*//' "$work/remaining" | cut -d/ -f1-5 | uniq)
for module in $modules; do
    [ -d "$module" ] || continue
    echo "mutants: $module, with its own tests"
    enable_tests "$module"
    test_mutants "^${module}[./]"
done
echo "mutants: the remaining mutants, with all tests"
enable_tests "$crate"
test_mutants .

for outcome in caught unviable remaining; do
    echo "mutants: $(grep -cxF -f "$work/selected" "$work/$outcome") $outcome"
done
[ ! -s "$work/remaining" ] || exit 2
: >"$work/passed"
