# shellcheck shell=bash
# Source this file in the repository root. `rust_for TARGET…` installs the standard library of the pinned toolchain for
# the targets. If rustup cannot, it falls back to Debian's Rust, which compiles the standard library from source, and
# puts the cargo arguments for that in `std`. The fallback is for local builds: the release workflow installs all targets.

std=()

has_std() { # target…
    local target libraries
    libraries=$(rustc --print sysroot)/lib/rustlib
    for target in "$@"; do
        if [[ ! -d $libraries/$target/lib ]]; then return 1; fi
    done
}

use_debians_rust() {
    bash scripts/release/toolchain.sh rust >&2
    local rust=$PWD/target/release-toolchain/rust/usr
    export PATH=$rust/bin:$PATH LD_LIBRARY_PATH=$rust/lib/x86_64-linux-gnu RUSTC_BOOTSTRAP=1
}

rust_for() { # target…
    if has_std "$@" || { rustup target add "$@" >/dev/null 2>&1 && has_std "$@"; }; then return; fi
    echo "rustup cannot install the targets $*: using Debian's Rust. Do not publish these builds." >&2
    use_debians_rust
    if ! has_std "$@"; then std=(-Zbuild-std=std,panic_abort); fi
}

# Creates empty libraries that napi's build script and Debian's Rust link on Windows. No symbol of them is used.
node_for_windows() {
    local library
    export LIBNODE_PATH=$PWD/target/release-toolchain/empty
    mkdir -p "$LIBNODE_PATH"
    : >"$LIBNODE_PATH/libnode.dll"
    for library in libnode libnode.dll libssp_nonshared; do
        printf '!<arch>\n' >"$LIBNODE_PATH/$library.a"
    done
}
