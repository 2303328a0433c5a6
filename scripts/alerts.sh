#!/bin/sh
# Checks the alert rules with Prometheus' own promtool, and that they fire. If promtool is not installed, takes it out of
# Debian's package. Installing the package would start a server.
set -eu

# Exit code for what this machine does not have, as in deep.sh.
MISSING=99

cd "$(dirname -- "$0")/.."
promtool=$(command -v promtool) || {
    tools=${CARGO_TARGET_DIR:-target}/prometheus
    promtool=$tools/usr/bin/promtool
    mkdir -p "$tools"
    [ -x "$promtool" ] || (cd "$tools" && { apt-get download prometheus || { apt-get update && apt-get download prometheus; }; } && dpkg -x prometheus_*.deb .) || {
        echo "neither promtool is installed, nor can it be had from Debian"
        exit $MISSING
    }
}
"$promtool" check rules docs/prometheus-alerts.yaml

# promtool compares all annotations. It gets the rules without their descriptions, so that the tests need not repeat that prose.
copy=$(mktemp -d)
trap 'rm -r "$copy"' EXIT
mkdir "$copy/docs" "$copy/tests"
perl -0777 -pe 's/^( +)description: .*\n(\1 .*\n)*//mg' docs/prometheus-alerts.yaml >"$copy/docs/prometheus-alerts.yaml"
cp tests/alerts.yaml "$copy/tests"
"$promtool" test rules "$copy/tests/alerts.yaml"
