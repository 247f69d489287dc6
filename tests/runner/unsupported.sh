#!/usr/bin/env bash
# Prints the libtest options that skip the long tests that this machine cannot run, and reports each on standard error.
# A Rust test cannot report at run time that it was skipped.
set -euo pipefail

# The test nests two namespaces. Ubuntu's AppArmor profile allows only the first without root.
if ! { unshare --pid --fork true || unshare --user --map-root-user --pid --fork unshare --pid --fork true; } 2>/dev/null; then
    echo 'SKIPPED: the fork test in a PID namespace, because this system does not allow nested PID namespaces' >&2
    echo --skip child_with_the_same_pid_as_its_parent_is_independent
fi
