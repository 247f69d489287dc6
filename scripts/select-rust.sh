#!/usr/bin/env bash
# Prints an installed toolchain for RUSTUP_TOOLCHAIN if rustup cannot provide the version in rust-toolchain.toml.
# Prints nothing if cargo already works, or if no toolchain is new enough. It must work with bash 3.2 (macOS).
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# A toolchain that the user has selected is never replaced.
[[ -z ${RUSTUP_TOOLCHAIN:-} ]] || exit 0
type -P rustup cargo >/dev/null || exit 0
# On first use, this downloads the pinned version.
if cargo --version >/dev/null; then exit 0; fi

oldest=$(sed -n 's/^rust-version = "1\.\([0-9]*\).*"$/\1/p' Cargo.toml)
pattern='^cargo 1\.([0-9]+)'
# The default toolchain is preferred, and then a stable one.
for wanted in default stable ''; do
    while read -r toolchain labels; do
        [[ "$toolchain $labels" == *"$wanted"* ]] || continue
        found=$(RUSTUP_TOOLCHAIN=$toolchain cargo --version 2>/dev/null) || continue
        if [[ $found =~ $pattern ]] && ((BASH_REMATCH[1] >= oldest)); then
            echo "setup: rustup cannot install the pinned Rust, so the build uses $toolchain ($found)." >&2
            echo "$toolchain"
            exit 0
        fi
    done <<<"$(cd / && rustup toolchain list)"
done
