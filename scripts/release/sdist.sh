#!/usr/bin/env bash
# Builds the Python source distribution with the maturin on PATH: sdist.sh DIRECTORY
#
# maturin removes unused crates from the workspace but not from Cargo.lock, so its archive fails to build with --locked.
set -euo pipefail
packages=$(cd "$1" && pwd)
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

(cd bindings-python && maturin sdist --out "$work")
name=$(basename "$work"/*.tar.gz .tar.gz)
tar -xzf "$work/$name.tar.gz" -C "$work"
# With --workspace, Cargo removes the unused entries and keeps the version of every other crate.
cargo update --quiet --workspace --manifest-path "$work/$name/Cargo.toml"
python3 scripts/release/archive.py "$work/$name" "$packages/$name.tar.gz"
