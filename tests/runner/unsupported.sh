#!/usr/bin/env bash
# Prints the libtest options that skip the long tests that this machine cannot run, and reports each on standard error.
# A Rust test cannot report at run time that it was skipped.
set -euo pipefail

if ! { unshare --pid --fork true || unshare --user --pid --fork true; } 2>/dev/null; then
    echo 'SKIPPED: the fork test in a PID namespace, because this system does not allow "unshare --user --pid"' >&2
    echo --skip child_with_the_same_pid_as_its_parent_is_independent
fi
