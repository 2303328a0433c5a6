#!/bin/sh
# Adds the manual's headings to tests/released/sections.txt. `redlock docs PAGE SECTION` is a released command line, so a test
# requires the tool to print each section of that list. The changelog is left out, because its headings change with every release.
set -eu
cd "$(dirname "$0")/.."

LIST=tests/released/sections.txt

awk '/^ *```/ { is_code = !is_code } !is_code && sub(/^#+ /, "") { print FILENAME, $0 }' README.md docs/*.md |
    LC_ALL=C sort -u -o "$LIST" "$LIST" -
