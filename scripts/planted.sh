#!/bin/sh
# Runs a command in a copy of the sources in which deliberate bugs can be planted: tests/planted.patch has the bugs, and
# src/verification/planted.rs their names. Later runs build only what has changed.
#
#   scripts/planted.sh COMMAND...
#   scripts/planted.sh --edit        plants the bugs here, to mend the patch after a change of the code around them; then:
#                                    git diff -U2 HEAD -- src crates >tests/planted.patch && git checkout HEAD -- src crates
set -eu

cd "$(dirname -- "$0")/.."
if [ "$1" = --edit ]; then
    exec git apply --3way tests/planted.patch
fi
target=${CARGO_TARGET_DIR:-$PWD/target}/planted
copy=$target/sources
mkdir -p "$copy"
files=$(git ls-files --cached --others --exclude-standard | while read -r file; do [ ! -f "$file" ] || echo "$file"; done)
now=$(echo "$files" | tr '\n' '\0' | xargs -0 cat | git hash-object --stdin)
if [ "$(cat "$target/copied" 2>/dev/null)" != "$now" ]; then
    rm -rf "$copy" "$target/copied"
    mkdir -p "$copy"
    echo "$files" | tar -cf - -T - | tar -xf - -C "$copy"
    (cd "$copy" && GIT_CEILING_DIRECTORIES=$target git apply tests/planted.patch)
    echo "$now" >"$target/copied"
fi
# Other flags are another build of everything.
flags=${RUSTFLAGS:-plain}
cd "$copy"
CARGO_TARGET_DIR=$target/${flags##* } "$@"
