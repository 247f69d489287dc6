# shellcheck shell=bash
# To be sourced by what builds and packs: the same sources then give the same bytes, whenever and wherever that is done.

# What takes a time from the environment gets that of the commit.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 315532800)}
export SOURCE_DATE_EPOCH LC_ALL=C TZ=UTC
umask 022

# Prints a value for CARGO_ENCODED_RUSTFLAGS, which allows spaces in paths. It contains flags that keep this machine's
# paths out of the build, followed by the arguments. Call it after selecting the rustc. The last matching prefix applies.
without_folders() {
    local sources commit folder remaps=()
    sources=$(rustc --print sysroot)/lib/rustlib/src/rust
    commit=$(rustc -vV | sed -n 's/^commit-hash: //p')
    for folder in "$PWD=quorlock" "${CARGO_HOME:-$HOME/.cargo}=cargo" \
        "$sources=/rustc/$commit" "$(realpath -m "$sources")=/rustc/$commit"; do
        remaps+=("--remap-path-prefix=$folder")
    done
    remaps+=("$@")
    local IFS=$'\x1f'
    echo "${remaps[*]}"
}
