#!/usr/bin/env bash
# Extracts the sources of hiredis, the Redis C client, into the given directory.
#
# The source distribution of the Python package `hiredis` includes the unmodified sources. pip
# downloads it from its configured index and verifies a pinned checksum.
set -euo pipefail

to=$1
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

.venv/bin/python3 -m pip download --quiet --disable-pip-version-check --no-deps --no-binary :all: --require-hashes \
    --requirement "$here/hiredis.txt" --dest "$work"
tar -xzf "$work"/hiredis-*.tar.gz -C "$work"
rm -rf "$to"
mkdir -p "$(dirname "$to")"
mv "$work"/hiredis-*/vendor/hiredis "$to"
