# shellcheck shell=bash
# To be sourced, in the top folder. `rust_for TARGET…` sees to a Rust that builds for these targets, and leaves in `std`
# what cargo has to be told for it: rustup's, or else one from Debian's packages, which builds its standard library itself.

std=()

has_std() { # target…
    local target libraries
    libraries=$(rustc --print sysroot)/lib/rustlib
    for target in "$@"; do
        if [[ ! -d $libraries/$target/lib ]]; then return 1; fi
    done
}

has_sources() {
    [[ -d $(rustc --print sysroot)/lib/rustlib/src/rust/library ]]
}

use_debians_rust() {
    bash scripts/release/toolchain.sh rust >&2
    local rust=$PWD/target/release-toolchain/rust/usr
    export PATH=$rust/bin:$PATH LD_LIBRARY_PATH=$rust/lib/x86_64-linux-gnu RUSTC_BOOTSTRAP=1
}

rust_for() { # target…
    if has_std "$@" || { rustup target add "$@" >/dev/null 2>&1 && has_std "$@"; }; then return; fi
    use_debians_rust
    if ! has_std "$@"; then std=(-Zbuild-std=std,panic_abort); fi
}

# The same for a package, whose standard library is always built with it: for size, and without the code that prints
# backtraces, which stripped files have no names for. That saves 150 kB of a download.
small_rust_for() { # target
    rust_for "$1"
    has_sources || { rustup component add rust-src >/dev/null 2>&1 && has_sources; } || use_debians_rust
    export RUSTC_BOOTSTRAP=1
    std=(-Zbuild-std=std,panic_abort -Zbuild-std-features=panic-unwind,optimize_for_size)
}

# What Node's build script and Debian's Rust ask for on Windows, and nothing of ours uses.
node_for_windows() {
    local library
    export LIBNODE_PATH=$PWD/target/release-toolchain/empty
    mkdir -p "$LIBNODE_PATH"
    : >"$LIBNODE_PATH/libnode.dll"
    for library in libnode libnode.dll libssp_nonshared; do
        printf '!<arch>\n' >"$LIBNODE_PATH/$library.a"
    done
}
