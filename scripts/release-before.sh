#!/usr/bin/env bash
# Builds a program of the release before, whose commit stands in tests/servers/release-before: release-before.sh PACKAGE
# PROGRAM. Sources and build stay in target/before, so that only the first call takes minutes. Prints the program's path.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

package=$1 program=$2
source=$(bash scripts/extract-commit.sh "$(grep -v '^#' tests/servers/release-before)")
# Each commit has a separate target directory. Cargo compares modification times, and could reuse the build of another commit.
CARGO_TARGET_DIR=$source/target ${CARGO:-cargo} build --quiet --locked \
    --manifest-path "$source/Cargo.toml" --package "$package" --bin "$program"
echo "$source/target/debug/$program"
