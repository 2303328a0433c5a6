#!/bin/sh
# Mutation tests of crates/redlock-proto: cargo-mutants changes the code in one place at a time, and the crate's unit tests
# must then fail. The models are left out, because they would make each mutant take a minute instead of seconds.
#
#   scripts/mutants.sh        all mutants
#   scripts/mutants.sh K/N    the Kth of N parts, counted from 0, each spread over the whole crate
#
# A second run tests only the mutants that the first has not caught, so it resumes. The results are in target/mutants.
set -eu

cd "$(dirname -- "$0")/.."
target=${CARGO_TARGET_DIR:-$PWD/target}/mutants
PATH=$PATH:$target/bin
if ! command -v cargo-mutants >/dev/null; then
    cargo install --locked --debug --root "$target" cargo-mutants
fi
set -- --shard "${1:-0/1}" --sharding round-robin
while IFS= read -r line; do
    case $line in
        '' | '#'*) ;;
        *) set -- "$@" --exclude-re "$line" ;;
    esac
done <crates/redlock-proto/equivalent-mutants.txt
mkdir -p "$target"
# Each job builds in a copy of the sources, with a target directory of its own.
unset CARGO_TARGET_DIR
exec cargo mutants --package redlock-proto --profile demo --gitignore true --iterate --output "$target" \
    --exclude '**/test_util.rs' --timeout 60 "$@" -- --lib -- --skip models::
