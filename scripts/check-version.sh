#!/usr/bin/env bash
# Fails if a manifest has the version of the last release: check-version.sh <Cargo.toml
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

read_version() { sed -n 's/^version = "\(.*\)"$/\1/p'; }

current=$(read_version)
released=$(bash scripts/released-file.sh Cargo.toml | read_version)
if [[ $current == "$released" ]]; then
    echo "version $current is already used by the last release, so users could not distinguish the two builds." >&2
    echo "Add '## Unreleased' to CHANGELOG.md, and run: python3 scripts/release/set_version.py VERSION --unreleased" >&2
    exit 1
fi
echo "version: $current, after $released"
