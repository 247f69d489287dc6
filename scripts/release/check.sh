#!/usr/bin/env bash
# Runs the checks that precede a release, one at a time: check.sh [STEP…]. A step is `ci` or a make target.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

if (($# == 0)); then
    set -- ci test-oldest test-newest test-versions test-servers test-upgrade \
        test-crashes test-charge-once test-deployments test-breaks-wrappers \
        sanitize-c test-dashboard test-docs test-git test-bundlers release test-release
fi
for tool in wine mvn; do
    if [[ " $* " == *' test-release '* ]] && ! command -v "$tool" >/dev/null; then
        echo "$tool is not on PATH, so test-release would skip Windows packages. Install Wine and Maven." >&2
        exit 1
    fi
done
while (($# > 0)); do
    if [[ $1 == ci ]]; then step=(.ci/run --all); else step=(make "$1"); fi
    if ! "${step[@]}"; then
        echo "${step[*]} failed. To resume, run: bash scripts/release/check.sh $*" >&2
        exit 1
    fi
    shift
done
