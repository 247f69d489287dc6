#!/usr/bin/env bash
# cargo for WebAssembly, into target/wasm: cargo.sh COMMAND ARGUMENT… With rustup's Rust where that can get the target
# wasm32-wasip1, else with the one from Debian's packages.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
target=wasm32-wasip1
toolchain=$PWD/target/release-toolchain
export CARGO_TARGET_DIR=$PWD/target/wasm CARGO_INCREMENTAL=0
source scripts/release/rust-for.sh
source scripts/release/reproducible.sh
rust_for "$target"
if ! has_std "$target"; then
    bash scripts/release/toolchain.sh zig >&2
    libc=$PWD/target/wasm/libc
    if [[ ! -d $libc ]]; then
        mkdir -p "$libc.part"
        (cd "$libc.part" && apt-get download --quiet wasi-libc >&2 && dpkg -x wasi-libc_*.deb .)
        mv "$libc.part" "$libc"
    fi
    export PATH=$PWD/scripts/wasm/linker:$PATH
    export QUORLOCK_WASI_LIBC=$libc/usr/lib/wasm32-wasi QUORLOCK_ZIG_PYTHON=$toolchain/python/bin/python3
fi
# shellcheck disable=SC2119 # WebAssembly needs no further flags.
CARGO_ENCODED_RUSTFLAGS=$(without_folders)
export CARGO_ENCODED_RUSTFLAGS
command=$1
shift
exec cargo "$command" --locked --target "$target" "${std[@]}" "$@"
