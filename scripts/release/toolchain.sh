#!/usr/bin/env bash
# Fetches what builds for other systems into target/release-toolchain, without root: `toolchain.sh zig` a linker and C
# compiler, with what packs wheels; `toolchain.sh rust` a Rust from Debian's packages that can build its standard library
# for any target, for machines where rustup has none for it. Does nothing once it is there.
# `toolchain.sh about` builds cargo-about, which generates the license notices.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
folder=$PWD/target/release-toolchain
mkdir -p "$folder"

zig() {
    local pins='ziglang==0.17.1 cargo-zigbuild==0.24.1 maturin==1.16.0'
    if [[ $(cat "$folder/.pins" 2>/dev/null) == "$pins" ]]; then return; fi
    echo "release: fetching $pins"
    python3 -m venv "$folder/python"
    # shellcheck disable=SC2086
    "$folder/python/bin/python3" -m pip install --quiet $pins
    printf %s "$pins" >"$folder/.pins"
}

about() {
    local version=0.9.3
    if [[ $("$folder/bin/cargo-about" --version 2>/dev/null) == "cargo-about $version" ]]; then return; fi
    # The program runs only briefly, so optimizing it would take longer than it saves.
    CARGO_PROFILE_DEV_DEBUG=false cargo install --debug --locked --features cli --root "$folder" "cargo-about@$version"
}

rust() {
    if [[ -e $folder/.rust ]]; then return; fi
    if ! command -v apt-get >/dev/null; then
        echo 'release: rustup cannot install the target (rustup target add), and apt-get is not available for the fallback' >&2
        exit 1
    fi
    echo "release: fetching Rust with its sources from Debian's packages"
    rm -rf "$folder/rust" "$folder/packages"
    mkdir -p "$folder/packages"
    # All that is not installed here and that they need.
    local wanted package
    wanted=$(apt-get install --simulate --no-install-recommends rustc-web cargo-web rust-web-src |
        awk '/^Inst / { print $2 }')
    # shellcheck disable=SC2086
    (cd "$folder/packages" && apt-get download --quiet $wanted)
    for package in "$folder"/packages/*.deb; do
        dpkg -x "$package" "$folder/rust"
    done
    rm -r "$folder/packages"
    touch "$folder/.rust"
}

for part in "$@"; do
    case $part in
    zig | about | rust) "$part" ;;
    *) echo "toolchain: there is no $part" >&2 && exit 2 ;;
    esac
done
