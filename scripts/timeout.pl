#!/usr/bin/env perl
# Runs a command with a time limit. Replaces GNU timeout, which macOS does not have.
#
#   scripts/timeout.pl MINUTES COMMAND...      0 minutes mean no limit
#
# At the limit, and when this script gets a signal, the command's process group gets SIGTERM, and later SIGKILL. The exit
# code is that of the command, or 124 after the limit.
use strict;
use warnings;

my $KILL_AFTER_SECONDS = 10;
my ($minutes, @command) = @ARGV;
my $pid;
my $is_late;

sub terminate {
    kill 'TERM', -$pid;
    kill 'CONT', -$pid;
    $SIG{ALRM} = sub { kill 'KILL', -$pid };
    alarm $KILL_AFTER_SECONDS;
}

# Before the fork: exec resets a handler to the default, so the command hears these signals even in a background job.
$SIG{$_} = sub { $pid ? terminate() : exit 130 } for qw(HUP INT QUIT TERM);
$pid = fork // die "timeout: cannot fork: $!\n";
if ($pid == 0) {
    setpgrp;
    exec { $command[0] } @command or exit 127;
}
$SIG{ALRM} = sub { $is_late = 1; terminate() };
alarm $minutes * 60;
waitpid $pid, 0;
exit 124 if $is_late;
exit($? & 127 ? 128 + ($? & 127) : $? >> 8);
