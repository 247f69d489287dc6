#!/usr/bin/env bash
# Prints the third-party license notices for the binaries of a crate: notices.sh CRATE_DIRECTORY
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
toolchain=target/release-toolchain

# Prints each file that standard input names, below a heading.
print_files() {
    local file
    while read -r file; do
        printf '\n==> %s <==\n' "$file"
        cat "$file"
    done
}

# With --frozen, the output depends only on the downloaded crates.
cargo fetch --quiet --locked
"$toolchain/bin/cargo-about" generate --frozen --fail --config scripts/release/notices.toml \
    --manifest-path "$1/Cargo.toml" scripts/release/notices.hbs

# cargo-about reads only each crate's top directory (see notices.toml). Vendored code has its license in a subdirectory.
cargo tree --frozen --manifest-path "$1/Cargo.toml" --target all --edges normal --prefix none |
    sed -n 's/^\([^ ]*\) v\([^ ]*\)$/\1-\2/p' | LC_ALL=C sort --unique | while read -r crate; do
    sources=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$crate")
    cd "${sources[0]}/.."
    find "$crate" -mindepth 2 -type f -iname 'licen[cs]e*' | LC_ALL=C sort | print_files
done

# The static command for Linux, the Windows binaries and the WebAssembly module contain parts of a C library.
cd "$toolchain"/python/lib/python*/site-packages/ziglang/lib/libc
printf '%s\n' musl/COPYRIGHT mingw/COPYING wasi/LICENSE | print_files
