#!/bin/sh
# Runs a command in a copy of the sources in which deliberate bugs can be planted: tests/planted.patch has the bugs, and
# src/verification/planted.rs their names. The copy shares the checkout's build of the dependencies, and later runs build
# only what has changed.
#
#   scripts/planted.sh [--cfg NAME] COMMAND...      compiles the workspace's own crates with that option
#   scripts/planted.sh --edit        plants the bugs here, to mend the patch after a change of the code around them; then:
#                                    git diff -U2 HEAD -- src crates >tests/planted.patch && git checkout HEAD -- src crates
set -eu

cd "$(dirname -- "$0")/.."
cfg=
case $1 in
    --edit) exec git apply --3way tests/planted.patch ;;
    --cfg) cfg=$2 && shift 2 ;;
esac
mkdir -p "${CARGO_TARGET_DIR:=target}/planted/sources"
target=$(cd "$CARGO_TARGET_DIR" && pwd)
work=$target/planted

# Git writes only the files that differ, so the others keep the times by which cargo finds a change.
patched=$(export GIT_INDEX_FILE="$work/patched.index" && git read-tree HEAD && git add --all &&
    git apply --cached tests/planted.patch && git write-tree)
GIT_INDEX_FILE=$work/sources.index git --work-tree="$work/sources" read-tree --reset -u "$patched"

# Cargo keeps a separate build of the workspace's crates for each path of a wrapper. Without one, it would mistake the
# copy's crates for the checkout's. RUSTFLAGS would compile all dependencies again.
wrapper=$work/rustc-${cfg:-plain}
[ -x "$wrapper" ] || { printf '#!/bin/sh\nexec "$@" %s\n' "${cfg:+--cfg $cfg}" >"$wrapper" && chmod +x "$wrapper"; }
cd "$work/sources"
# With a target directory of its own, a program with planted bugs never replaces target/debug/redlock.
RUSTC_WORKSPACE_WRAPPER=$wrapper CARGO_BUILD_BUILD_DIR=$target CARGO_TARGET_DIR=$work exec "$@"
