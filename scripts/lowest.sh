#!/bin/sh
# Checks that the library compiles with the lowest versions of its direct dependencies that Cargo.toml allows. A service that
# adds the library keeps the versions of its Cargo.lock, however old they are.
set -eu

cd "$(dirname -- "$0")/.."
library=$PWD
service=${CARGO_TARGET_DIR:-target}/lowest

main() {
    mkdir -p "$service/src"
    cd "$service"
    : >src/lib.rs
    # A feature's dependencies can require more than the library does, and so hide a bound that is too low.
    check '"tls"'
    check '"blocking", "metrics", "redis-rs", "serde", "testing", "tls"'
}

# Checks a service that enables these features.
check() {
    cat >Cargo.toml <<END
[package]
name = "service"
edition = "2024"

[dependencies]
redlock-quorum = { path = "$library", features = [$1] }

[workspace]
END
    rm -f Cargo.lock
    RUSTC_BOOTSTRAP=1 cargo generate-lockfile --quiet -Z minimal-versions
    # The library also uses rustls, through tokio-rustls. The bounds of other crates are not ours to check.
    direct=$(crates --package redlock-quorum --package redlock-proto --depth 1 && crates | grep '^rustls@')
    # shellcheck disable=SC2046 # a word for each crate
    cargo update --quiet $(crates | grep -vxF "$direct")
    echo "lowest: with $1:" $(crates --package redlock-quorum --depth 1)
    CARGO_TARGET_DIR=target cargo check --quiet --locked
}

# Prints NAME@VERSION for each crate of a `cargo tree` with these options.
crates() {
    cargo tree --locked --prefix none "$@" | awk 'NF { print $1 "@" substr($2, 2) }' | sort -u
}

main
