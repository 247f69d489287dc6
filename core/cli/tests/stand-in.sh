#!/bin/sh
# Stands in for the reader's own programs, such as backup.sh, when command/docs.rs runs the documentation's examples.
# Records that it was started, and fails unless it runs under a lock.
echo "$0" >>"$HOME/started"
test -n "$QUORLOCK_RESOURCE"
