#!/bin/sh
# Checks the crates for other platforms, and runs a fault test on those that an x86_64 Linux machine can execute. Ends with
# a table. Everything is compiled by the minimum Rust version of Cargo.toml, which is checked that way too.
#
#   scripts/platforms.sh            all platforms
#   scripts/platforms.sh NAME...    these, of: aarch64 windows musl macos armv7
#
# Rust and zig come from conda-forge, and are installed below target/platforms. Exits with 99 if a program is missing.
set -eu

MISSING=99 # as in deep.sh
ALL="aarch64 windows musl macos armv7"
DEBIAN_PACKAGES="wine wine64 gcc-mingw-w64-x86-64-win32 qemu-user gcc-aarch64-linux-gnu libc6-dev-arm64-cross"
# For the targets whose standard library conda-forge does not have.
BUILD_STD=-Zbuild-std=std,panic_unwind

cd "$(dirname -- "$0")/.."
helpers=$PWD/tests/platforms
rust=$(sed -n 's/^rust-version = "\([0-9.]*\)".*/\1/p' Cargo.toml).0
mkdir -p "${CARGO_TARGET_DIR:-target}/platforms"
work=$(cd "${CARGO_TARGET_DIR:-target}/platforms" && pwd)

main() {
    names=${*:-$ALL}
    for name in $names; do
        echo "$ALL" | tr ' ' '\n' | grep -qx -- "$name" || { echo "platforms: $name is none of: $ALL" >&2 && exit 64; }
    done
    require_programs
    install_tools
    configure_cargo
    table=
    for name in $names; do
        echo "platforms: $name"
        if "$name"; then verdict="passed: $scope"; else verdict=FAILED; fi
        table="$table$(printf '%-32s %s' "$target" "$verdict")
"
    done
    printf '\nwith Rust %s\n%s' "$rust" "$table"
    case $table in *FAILED*) exit 1 ;; esac
}

aarch64() {
    target=aarch64-unknown-linux-gnu scope="library and tool type-checked; fault test under qemu"
    check -p redlock-cli && build &&
        fault_test qemu-aarch64 -L /usr/aarch64-linux-gnu "$program"
}

windows() {
    target=x86_64-pc-windows-msvc scope="library type-checked; tool refused; fault test under Wine"
    check && cargo check --locked --target $target -p redlock-cli 2>&1 | grep 'needs Unix' && build &&
        x86_64-w64-mingw32-gcc -shared -o "${program%/*}/bcryptprimitives.dll" "$helpers/prng.c" -ladvapi32 &&
        fault_test env WINEPREFIX="$work/wine" WINEDLLOVERRIDES=mscoree,mshtml= WINEDEBUG=-all wine "$program.exe"
}

musl() {
    target=x86_64-unknown-linux-musl scope="library and tool type-checked; fault test as a static program"
    check -p redlock-cli $BUILD_STD && build $BUILD_STD && fault_test "$program"
}

macos() {
    target=aarch64-apple-darwin scope="library and tool type-checked"
    check -p redlock-cli $BUILD_STD
}

armv7() {
    target=armv7-unknown-linux-musleabihf scope="library and tool type-checked"
    check -p redlock-cli $BUILD_STD
}

# Type-checks the library with all features. The build scripts of ring and Lua are left out: they compile C code, which a
# check does not use and which would need a C compiler for each target.
check() {
    ring=ring_core_$(sed -n '/^name = "ring"$/{n;s/version = "\(.*\)"/\1/p;}' Cargo.lock | tr . _)_
    cargo check --locked --target $target --all-features -p redlock-quorum "$@" \
        --config "target.$target.$ring.rustc-link-lib=[]" --config "target.$target.lua.rustc-link-lib=[]"
}

build() {
    program=$CARGO_TARGET_DIR/$target/debug/fault-test
    cargo build --locked --target $target -p redlock-platforms "$@"
}

fault_test() {
    sh "$helpers/run.sh" "$@"
}

require_programs() {
    [ "$(uname -sm)" = "Linux x86_64" ] || missing "this needs x86_64 Linux, not $(uname -sm)"
    command -v micromamba >/dev/null || missing "micromamba is missing: install it, and put it on the PATH"
    programs=
    case $names in *windows*) programs="wine x86_64-w64-mingw32-gcc" ;; esac
    case $names in *aarch64*) programs="$programs qemu-aarch64 aarch64-linux-gnu-gcc" ;; esac
    for one in $programs; do
        command -v "$one" >/dev/null || missing "$one is missing. On Debian: apt-get install $DEBIAN_PACKAGES"
    done
}

install_tools() {
    install "rust-$rust" "rust=$rust" "rust-src=$rust" "rust-std-x86_64-pc-windows-msvc=$rust" \
        "rust-std-aarch64-unknown-linux-gnu=$rust"
    install zig zig=0.13
    # Only these programs go on the PATH. The packages also bring a linker and libraries of their own.
    mkdir -p "$work/bin"
    ln -sf "$work/rust-$rust/bin/cargo" "$work/rust-$rust/bin/rustc" "$work/zig/bin/zig" "$work/bin/"
    PATH=$work/bin:$PATH
}

install() {
    prefix=$work/$1
    shift
    [ ! -f "$prefix/installed" ] || return 0
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@" ||
        missing "micromamba cannot install $1 from conda-forge"
    touch "$prefix/installed"
}

configure_cargo() {
    export CARGO_TARGET_DIR="$work/build" CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
    # For -Zbuild-std. It is set for all targets, because each change of it compiles the macros again.
    export RUSTC_BOOTSTRAP=1
    export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=cc
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    export CARGO_TARGET_X86_64_PC_WINDOWS_MSVC_LINKER="$helpers/msvc-link"
    export CARGO_TARGET_X86_64_UNKNOWN_LINUX_MUSL_LINKER="$helpers/musl-link"
    export CARGO_TARGET_X86_64_UNKNOWN_LINUX_MUSL_RUSTFLAGS="-C link-self-contained=no -C relocation-model=static"
    export ZIG_GLOBAL_CACHE_DIR="$work/zig-cache"
}

missing() {
    echo "$*"
    exit $MISSING
}

main "$@"
