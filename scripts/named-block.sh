#!/bin/sh
# Prints the fenced block that follows `<!-- NAME -->` in a page, without the indentation of a list. Fails unless the page has
# exactly one such block. tests/support/named_block.rs does the same for Rust tests.
#
#   scripts/named-block.sh PAGE NAME
set -eu

PAGE=$1 NAME=$2 perl -0777 -ne '
    my @found = /<!-- \Q$ENV{NAME}\E -->\n+( *)```\N*\n(.*?)^ *```/msg;
    @found == 2 or die "$ENV{PAGE} has ", @found / 2, " blocks named $ENV{NAME}\n";
    my ($indentation, $lines) = @found;
    print $lines =~ s/^$indentation//mgr;
' <"$1"
