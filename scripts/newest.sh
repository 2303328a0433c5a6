#!/bin/sh
# Tests a copy of this checkout with the newest dependencies that Cargo.toml allows: those that a new user gets. Warnings that
# they bring are errors. Arguments go to `cargo test`, for example `--test contract`.
set -eu

cd "$(dirname -- "$0")/.."
copy=$PWD/${CARGO_TARGET_DIR:-target}/newest

main() {
    mkdir -p "$copy"
    git ls-files -z | tar --null --files-from - -cf - | tar -C "$copy" -xf -
    share_one_version
    cd "$copy"
    cargo update
    export CARGO_INCREMENTAL=0
    exec make test ARGS="$*" CARGO_TARGET_DIR="$copy/target" RUSTFLAGS="-D warnings"
}

# A program and the library share types and globals only where both have one version of a crate. The library reports to two
# versions of `metrics`; a newest exporter for a third would show an empty page.
share_one_version() {
    program=$copy/target/program
    rm -rf "$program"
    mkdir -p "$program/src"
    : >"$program/src/lib.rs"
    cat >"$program/Cargo.toml" <<END
[package]
name = "program"
edition = "2024"

[dependencies]
redlock-quorum = { path = "$copy", features = ["metrics", "serde", "tls"] }
metrics-exporter-prometheus = "*"
rustls = "*"
serde = "*"
tokio = "*"
tokio-util = "*"
tracing-subscriber = "*"

[workspace]
END
    shared=$(cargo tree --manifest-path "$program/Cargo.toml" --edges normal --prefix none |
        awk '/^(metrics|rustls|serde|tokio|tokio-util|tracing-core) v/ { print $1, $2 }' | sort -u)
    versions=$(printf '%s\n' "$shared" | awk '{ print $1 }' | uniq -c | awk '{ printf "%s %s; ", $2, $1 }')
    [ "$versions" = "metrics 2; rustls 1; serde 1; tokio 1; tokio-util 1; tracing-core 1; " ] || {
        printf 'newest: a program does not share these with the library:\n%s\n' "$shared" >&2
        exit 1
    }
}

main "$@"
