#!/bin/sh
# `make release`: prints the moved rows of the records, checks that the checkout describes one new version, records its
# API, and runs the parts of scripts/deep.sh that every release needs. Fails while any other part is stale. Tags and
# publishes nothing.
set -eu

# The files that the checks write. A resumed run finds them changed.
RECORDED='docs/servers.md tests/passes.txt tests/released/api.txt'

main() {
    cd "$(dirname -- "$0")/.."
    version=$(version_in HEAD)
    last_release=$(cat tests/released/commit)
    print_moved_rows
    check_committed
    check_last_release
    grep -qF "This is version $version." README.md || fail "README.md must say: This is version $version."
    grep -m 1 '^## ' CHANGELOG.md | grep -qE "^## $version \([0-9]{4}-[0-9]{2}-[0-9]{2}\)$" ||
        fail "the first section of CHANGELOG.md must have the heading: ## $version ($(date +%F))"
    # As in .ci/run, whose build this reuses.
    CARGO_INCREMENTAL=0 make api RECORD=1
    sh scripts/deep.sh --release
    sh scripts/deep.sh --stale || fail "these parts are stale; make deep runs them"
    echo "release: $version has passed. Commit any changes of $RECORDED, and then run: git tag v$version"
}

# Rows do not compare across a change of a record's first line, so such a record begins again at that commit.
print_moved_rows() {
    for record in src/verification/simulation/records/*.txt; do
        since=$(git log -1 --format=%h -G'^Written by' "$last_release..HEAD" -- "$record")
        since=${since:-$last_release}
        echo "release: these rows of $record have moved since $since:"
        sed -n '/^$/{n;s/^/ /p;q;}' "$record"
        git diff --no-color --unified=0 "$since" -- "$record" | sed -n '/^@@/,$ { /^[-+]/p; }'
    done
}

# A tag names a commit.
check_committed() {
    # shellcheck disable=SC2046,SC2086 # a list of words
    changed=$(git status --porcelain -- . $(printf ':!%s ' $RECORDED))
    [ -z "$changed" ] || fail "commit these changes first:
$changed"
}

# With an older commit, `make released` would test the wrong clients.
check_last_release() {
    bump=$(git log -1 --format=%H -G'^version = "' -- Cargo.toml)
    previous=$(version_in "$bump^")
    named=$(version_in "$last_release")
    [ "$named" != "$version" ] || fail "$version is already released as $last_release; set the next version in Cargo.toml"
    [ "$named" = "$previous" ] ||
        fail "tests/released/commit names a commit of version $named; write the commit of the release $previous into it"
}

version_in() {
    git show "$1:Cargo.toml" | sed -n 's/^version = "\([^"]*\)".*/\1/p'
}

fail() {
    echo "release: $*" >&2
    exit 1
}

main
