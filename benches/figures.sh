#!/bin/sh
# Measures the tables and charts of docs/performance.md and benches/RESULTS.md, and writes them into those pages.
#
#   sh benches/figures.sh            all parts, in about 20 minutes on an otherwise idle Linux machine
#   sh benches/figures.sh PART...    only these parts, as a trial: the pages say that all figures are from one commit
#
# BENCH_SECONDS (300) is the duration of `make bench`.
#
# A part leaves its results in target/figures. The Markdown file NAME replaces the lines between `<!-- NAME -->` and `<!-- end -->` in the
# pages, and charts are copied to docs/performance/. A missed target is a result, and does not stop the script.
set -eu

PARTS="bench compare contention fleet held overload"

cd "$(dirname -- "$0")/.."
pages="docs/performance.md benches/RESULTS.md"
out=target/figures

main() {
    mkdir -p "$out" docs/performance
    cargo build --release --locked -p redlock-bench
    cpu_times >"$out/cpu-times"
    for part in ${*:-$PARTS}; do
        echo "== $part" >&2
        measure "$part"
        describe_machine | save machine
        for page in $pages; do
            update_page "$page"
        done
        find "$out" -name '*.svg' -exec cp {} docs/performance/ \;
    done
}

measure() {
    case $1 in
    bench) make bench ARGS="--seconds ${BENCH_SECONDS:-300} --out $out" ;;
    compare) make compare && cp target/compare/* "$out" ;;
    contention) record contention as_table contention tasks processes && record waiters as_table contention clients ;;
    fleet) record fleet as_table fleet --clients 1000 --only idle && record start as_table fleet --clients 3000 --only start ;;
    held) record held as_text held_locks ;;
    overload) cargo run -q --release -p redlock-bench --bin overload -- --out "$out" ;;
    *) echo "no part $1; the parts are: $PARTS" >&2 && exit 64 ;;
    esac
}

# record NAME FORMAT PROGRAM ARGUMENT...: saves a command, and its output as FORMAT writes it. Exit code 1 means a missed target.
record() {
    name=$1
    format=$2
    program=$3
    shift 3
    command="cargo run -q --release -p redlock-bench --bin $program${1:+ -- $*}"
    output=$($command) || [ $? -eq 1 ]
    printf 'Measured with `%s`:\n\n%s\n' "$command" "$(echo "$output" | $format)" | save "$name"
}

# Turns a report of src/verdicts.rs into a table of its figures. Targets and checks appear only if they are missed.
as_table() {
    printf '| case | figure | value |\n|---|---|---|\n'
    perl -ne '$case = $1 if /^(\S.*)/;
        ($figure, $value, $target) = /^  (\S.*?)\s{2,}(\S.*?)(?:\s{2,}(at .*))?$/ or next;
        next if $value eq "ok";
        for ($value) { s/ us$/ µs/; s/ x$/×/; s/ s (?=\d)/ s, / }
        $value .= "; target $target" if $target =~ /MISSED/;
        print "| $case | $figure | $value |\n";
        $case = ""'
}

as_text() {
    printf '```text\n%s\n```\n' "$(cat)"
}

save() {
    tee "$out/${1}.md"
}

describe_machine() {
    processor=$(sed -n 's/^model name[^:]*: //p' /proc/cpuinfo | head -n 1)
    echo "- Machine: $(nproc) cores, $processor, Linux $(uname -r | cut -d . -f 1,2), $(steal_percent) % steal time"
    echo "- Software: commit $(git rev-parse --short HEAD), Rust $(rustc -V | cut -d ' ' -f 2)," \
        "Redis $(redis-server --version | sed 's/.* v=\([^ ]*\).*/\1/')"
}

# Prints the machine's total CPU time and its steal time, which is the time that a hypervisor has withheld.
cpu_times() {
    awk '$1 == "cpu" { print $2 + $3 + $4 + $5 + $6 + $7 + $8 + $9, $9 }' /proc/stat
}

# Prints the share of steal time since the measurements began.
steal_percent() {
    echo "$(cat "$out/cpu-times") $(cpu_times)" | awk '{ printf "%.1f", 100 * ($4 - $2) / ($3 - $1) }'
}

update_page() {
    awk -v out="$out" '
        $0 == "<!-- end -->" { replacing = 0 }
        !replacing { print }
        /^<!-- [a-z-]+ -->$/ && $2 != "end" {
            file = out "/" $2 ".md"
            while ((getline line <file) > 0) { print line; replacing = 1 }
        }' "$1" >"$out/page"
    cp "$out/page" "$1"
}

main "$@"
