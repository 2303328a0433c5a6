#!/usr/bin/env perl
# Tests mutants for scripts/mutants.sh, which calls it in a copy of redlock-proto. Prints the outcome and the name of each
# mutant: caught, unviable (it does not compile) or survived.
#
#   scripts/test-mutants.pl DESCRIPTIONS NAMES     the output of `cargo mutants --list --json`, and the mutants to test
#
# A build takes many times longer than the tests. So most mutants share one binary: a function gets a copy of its body for
# each of its mutants, and the environment variable MUTANT selects a copy. The other mutants get a build each.
use v5.16;
use warnings;
use autodie qw(open mkdir);
use Cwd qw(getcwd);
use JSON::PP qw(decode_json);
use POSIX qw(SIGABRT SIGKILL SIGSEGV SIGXCPU);

# All tests take about 8 s of CPU time without optimization. Unlike a timeout, this limit on a hang does not depend on the
# machine's load.
my $CPU_SECONDS_MAX = 30;
# A mutant can allocate in an endless loop.
my $MEMORY_KIB_MAX = 4 << 20;
# These searches take several times as long as all other tests together.
my $SKIP = '--skip history_tests --skip a_change_back_that_nodes_have_missed';
# Only the tests of these modules count for their mutants, so that the result holds when other modules change.
my $SELF_TESTED = qr/lease|votes|eligibility/;
my $COPIES = getcwd . '/copies';
my $SWITCH = <<'RUST';
fn mutant() -> Option<usize> {
    static NUMBER: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();
    *NUMBER.get_or_init(|| std::env::var("MUTANT").ok()?.parse().ok())
}
RUST

$| = 1;
my ($descriptions, $names) = @ARGV;
my %is_selected = map { $_ => 1 } split /\n/, read_file($names);
my @mutants = grep { $is_selected{ $_->{name} } } @{ decode_json read_file($descriptions) };
my %source;
$source{$_} //= read_file($_) for 'crates/redlock-proto/src/lib.rs', map { $_->{file} } @mutants;
$mutants[$_]{body} = switchable_body($mutants[$_]) for keys @mutants;

# The names of the tests, grouped by the number of digits of their milliseconds.
my @tests_by_cost;
test_together(grep { $mutants[$_]{body} } keys @mutants);
test_alone($_) for grep { !$_->{body} } @mutants;

sub test_together {
    my %is_viable = map { $_ => 1 } @_;
    # This binary runs so often that optimizing it pays.
    local @ENV{qw(CARGO_PROFILE_DEV_OPT_LEVEL CARGO_PROFILE_DEV_LTO CARGO_INCREMENTAL)} = qw(1 off 0);
    add_switches(@_);
    my ($binary, $errors) = build();
    # The compiler stops after the first of its phases that has errors.
    until ($binary) {
        my @failed = grep { delete $is_viable{$_} } $errors =~ m{/copies/(\d+)\.rs:\d+:\d+: error}g;
        @failed or die "${errors}mutants: the crate does not compile\n";
        for my $number (@failed) {
            write_file("$COPIES/$number.rs", 'unreachable!()');
            say "unviable $mutants[$number]{name}";
        }
        ($binary, $errors) = build();
    }
    measure_tests($binary);
    for my $number (grep { $is_viable{$_} } @_) {
        local $ENV{MUTANT} = $number;
        test($binary, $mutants[$number]);
    }
    write_file($_, $source{$_}) for keys %source;
}

sub test_alone {
    my ($mutant) = @_;
    my $file = $mutant->{file};
    write_file($file, mutated($mutant, 0, length $source{$file}));
    my ($binary, $errors) = build();
    $binary or $errors =~ /\.rs:\d+:\d+: error/ or die "${errors}mutants: the build has failed\n";
    $binary ? test($binary, $mutant) : say "unviable $mutant->{name}";
    write_file($file, $source{$file});
}

sub add_switches {
    mkdir $COPIES;
    my %arms;
    for my $number (@_) {
        my $mutant = $mutants[$number];
        my ($start, $end) = @{ $mutant->{body} };
        write_file("$COPIES/$number.rs", '{' . mutated($mutant, $start, $end));
        $arms{ $mutant->{file} }{$start} .= qq{Some($number) => return include!("$COPIES/$number.rs"), };
    }
    for my $file (keys %source) {
        my $text = $source{$file};
        for my $start (sort { $b <=> $a } keys %{ $arms{$file} }) {
            substr $text, $start, 0, "match crate::mutant() { $arms{$file}{$start} _ => {} }";
        }
        $text .= $SWITCH if $file =~ m{src/lib\.rs$};
        write_file($file, $text);
    }
}

# Returns the offsets behind both braces of the mutated function's body, or undef if the mutant cannot be switched: constants
# are evaluated by the compiler, and each copy would return another type for `impl Trait`.
sub switchable_body {
    my ($mutant) = @_;
    my $function = $mutant->{function} or return undef;
    my ($start, $end) = offsets($mutant->{file}, $function->{span});
    my ($head) = substr($source{ $mutant->{file} }, $start) =~ /\A((?:\s*\/\/.*\n)*(?s:.*?)\{)$/m;
    return undef if $head =~ /\bconst fn\b/ or $function->{return_type} =~ /\bimpl\b/;
    return [$start + length $head, $end];
}

# Returns the mutant's file between two offsets, with the mutation.
sub mutated {
    my ($mutant, $from, $to) = @_;
    my ($start, $end) = offsets($mutant->{file}, $mutant->{span});
    my $text = substr $source{ $mutant->{file} }, $from, $to - $from;
    substr $text, $start - $from, $end - $start, " $mutant->{replacement} ";
    return $text;
}

sub offsets {
    my ($file, $span) = @_;
    my @lines = split /^/, $source{$file};
    return map { length(join '', @lines[0 .. $_->{line} - 2]) + $_->{column} - 1 } @$span{qw(start end)};
}

# Returns the path of the test binary, or undef, and the compiler's messages.
sub build {
    my $messages = qx{cargo test --lib --no-run --color never --message-format short 2>&1};
    my ($binary) = $messages =~ /Executable .* \((.*)\)$/m;
    return ($binary, $messages);
}

sub measure_tests {
    my ($binary) = @_;
    passes($binary, '--report-time') or die read_file('tests.log'), "mutants: the tests fail without a mutant\n";
    my %seconds = read_file('tests.log') =~ /^test (\S+) .*ok <([\d.]+)s>$/mg;
    push @{ $tests_by_cost[length int $seconds{$_} * 1000] }, $_ for keys %seconds;
}

# The quickest tests catch most mutants, so they run first.
sub test {
    my ($binary, $mutant) = @_;
    my $counts = $mutant->{file} =~ m{/src/$SELF_TESTED/} ? qr/^$SELF_TESTED\::/ : qr/./;
    my @groups = grep { $_ } map { join ' ', grep { /$counts/ } @{ $_ // [] } } @tests_by_cost;
    shift @groups while @groups and passes($binary, "--exact $groups[0]");
    say @groups ? 'caught' : 'survived', " $mutant->{name}";
}

sub passes {
    my ($binary, $arguments) = @_;
    my $limits = "ulimit -c 0; ulimit -S -t $CPU_SECONDS_MAX; ulimit -v $MEMORY_KIB_MAX";
    system "$limits; exec '$binary' -Z unstable-options --fail-fast $SKIP $arguments >tests.log 2>&1";
    return 1 if $? == 0;
    # A failed test exits with 101. A hang, a stack overflow or exhausted memory ends with a signal.
    return 0 if $? >> 8 == 101 or grep { ($? & 127) == $_ } SIGXCPU, SIGABRT, SIGSEGV, SIGKILL;
    die "mutants: the tests were interrupted or could not start (wait status $?)\n";
}

sub read_file {
    open my $file, '<:encoding(UTF-8)', shift;
    local $/;
    return scalar <$file>;
}

sub write_file {
    open my $file, '>:encoding(UTF-8)', shift;
    print $file shift;
}
