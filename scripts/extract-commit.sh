#!/usr/bin/env bash
# Extracts the sources of a commit into target/before, once, and prints their directory: extract-commit.sh COMMIT
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if ! commit=$(git rev-parse --quiet --verify "$1^{commit}"); then
    printf 'commit %s is not in this clone. Check the ID, or run: git fetch --unshallow\n' "$1" >&2
    exit 1
fi
source=$PWD/target/before/$commit
if [[ ! -e $source/Cargo.lock ]]; then
    rm -rf "$source"
    mkdir -p "$source"
    git archive "$commit" | tar -x -C "$source"
fi
echo "$source"
