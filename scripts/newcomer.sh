#!/bin/sh
# Runs the README's two commands as a newcomer has them: on a clone with the uncommitted changes, in a minimal Debian 13 with
# only what the README asks for, and as a user with sudo. As on many other machines, `sh` is bash, and the checkout's path has
# a space.
#
# Needs Linux, root and debootstrap. The system borrows this machine's Rust toolchain, name servers and trusted certificates.
set -eu

CHECKOUT='/home/newcomer/my projects/redlock-quorum'

main() {
    [ "$(id -u)" = 0 ] && command -v debootstrap >/dev/null || {
        echo "newcomer: run this as root, with debootstrap installed" >&2
        exit 1
    }
    toolchain=$(rustc --print sysroot)
    system=$(mktemp -d /var/tmp/redlock-newcomer.XXXXXX)
    trap 'rm -rf --one-file-system "$system"' EXIT
    trap 'exit 130' INT TERM
    # The private parent directory keeps this machine's users away from a sudo without a password.
    root=$system/root
    create_system
    for target in demo test; do
        began=$(date +%s)
        run_make $target
        echo "newcomer: make $target has passed in $(($(date +%s) - began)) s"
    done
}

create_system() {
    debootstrap --variant=minbase --include=gcc,libc6-dev,make,sudo trixie "$root"
    ln -sf bash "$root/usr/bin/sh"
    mkdir -p "$root/opt/rust" "$root/etc/ssl/certs"
    cp /etc/hosts "$root/etc"
    cp "${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}" "$root/etc/ssl/certs/ca-certificates.crt"
    chroot "$root" useradd --create-home newcomer
    echo 'newcomer ALL=(ALL) NOPASSWD: ALL' >"$root/etc/sudoers.d/newcomer"
    git clone --quiet --no-hardlinks "$(dirname -- "$0")/.." "$root$CHECKOUT"
    git -C "$(dirname -- "$0")/.." diff --binary HEAD | git -C "$root$CHECKOUT" apply --allow-empty
    chroot "$root" chown -R newcomer: /home/newcomer
}

# The mounts and all processes end with their namespaces.
run_make() {
    unshare --mount --pid --kill-child sh -es "$root" "$toolchain" "$CHECKOUT" "$1" <<'END'
mount --bind "$1" "$1"
mount -t proc proc "$1/proc"
mount --rbind /dev "$1/dev"
mount -t tmpfs tmpfs "$1/dev/shm"
mount --bind -o ro "$2" "$1/opt/rust"
chroot --userspec=newcomer:newcomer "$1" env -i --chdir="$3" HOME=/home/newcomer PATH=/opt/rust/bin:/usr/bin make "$4" </dev/null
END
}

main
