#!/usr/bin/env bash
# Replaces cargo for maturin: compiles with cargo-zigbuild, and passes every other command to cargo.
set -euo pipefail
unset CARGO
if [[ ${1:-} == rustc ]]; then exec cargo-zigbuild "$@"; fi
exec cargo "$@"
