#!/bin/sh
# Compiles the tool as a static program for this machine's architecture, and builds the image of Dockerfile from it.
#
#   scripts/image.sh NAME
#
# CA_CERTIFICATES names the bundle of CA certificates; by default it is this machine's.
set -eu

MISSING=99 # as in deep.sh

missing() {
    echo "image: $*" >&2
    exit $MISSING
}

cd "$(dirname -- "$0")/.."
[ "$(uname -s)" = Linux ] || missing "the program is compiled for this machine, which has to run Linux"
docker info >/dev/null 2>&1 || missing "docker is missing, or its daemon does not answer: docker info says why"
# Older versions load their resolver from shared libraries, so a static program could not resolve host names.
if glibc=$(getconf GNU_LIBC_VERSION 2>/dev/null) && [ "$(echo "$glibc" | cut -d . -f 2)" -lt 34 ]; then
    missing "a static program needs glibc 2.34 or later, and this machine has $glibc"
fi
certificates=${CA_CERTIFICATES:-/etc/ssl/certs/ca-certificates.crt}
[ -s "$certificates" ] || missing "$certificates is missing: install ca-certificates, or set CA_CERTIFICATES to a bundle"

work=${CARGO_TARGET_DIR:-target}/image
# With an explicit target, RUSTFLAGS do not apply to macros, which cannot be static.
host=$(rustc -vV | sed -n 's/^host: //p')
RUSTFLAGS="-C target-feature=+crt-static" CARGO_PROFILE_RELEASE_STRIP=symbols \
    "${CARGO:-cargo}" build --release --locked -p redlock-cli --no-default-features --target "$host" --target-dir "$work"

mkdir -p "$work/context"
install -m 755 "$work/$host/release/redlock" "$work/context/"
install -m 644 "$certificates" "$work/context/ca-certificates.crt"
install -m 644 LICENSE-APACHE LICENSE-MIT "$work/context/"
docker build --quiet --tag "$1" --file Dockerfile "$work/context" >/dev/null
echo "image: $1 has $(docker image inspect --format '{{.Size}}' "$1") bytes"
