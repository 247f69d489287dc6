#!/usr/bin/env bash
# Prints a file of the last release, whose commit is in tests/servers/release-before: released-file.sh PATH
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

commit=$(grep -v '^#' tests/servers/release-before)
has_commit() { git cat-file -e "$commit^{commit}" 2>/dev/null; }
if ! has_commit && [[ $(git rev-parse --is-shallow-repository 2>/dev/null) == true ]]; then
    echo "fetching commit $commit of the last release into this shallow clone" >&2
    git fetch --quiet --depth 1 origin "$commit" || true
fi
if ! has_commit; then
    printf 'cannot read %s of the last release: commit %s is not in this clone.\n' "$1" "$commit" >&2
    echo 'Use a Git clone with full history (git fetch --unshallow), and check the ID in tests/servers/release-before.' >&2
    exit 1
fi
git cat-file blob "$commit:$1"
