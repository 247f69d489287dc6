#!/usr/bin/env bash
# Prints the third-party license notices for the binaries of a crate: notices.sh CRATE_DIRECTORY
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
toolchain=target/release-toolchain

# With --frozen, the output depends only on the downloaded crates.
cargo fetch --quiet --locked
"$toolchain/bin/cargo-about" generate --frozen --fail --config scripts/release/notices.toml \
    --manifest-path "$1/Cargo.toml" scripts/release/notices.hbs

# The static command for Linux, the Windows binaries and the WebAssembly module contain parts of a C library.
cd "$toolchain"/python/lib/python*/site-packages/ziglang/lib/libc
tail --lines=+1 musl/COPYRIGHT mingw/COPYING wasi/LICENSE
