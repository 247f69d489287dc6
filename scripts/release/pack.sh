#!/usr/bin/env bash
# Packs the npm package, the C library and the command for one platform: pack.sh PLATFORM FOLDER VERSION
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
platform=$1 built=$2 version=$3
packages=$PWD/target/release-packages
python=$PWD/target/release-toolchain/python/bin/python3
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

case $platform in
darwin-*) prefix=lib ending=dylib ;;
win32-*) prefix='' ending=dll ;;
*) prefix=lib ending=so ;;
esac
tools=''
if [[ $platform == linux-arm64-* ]]; then tools=aarch64-linux-gnu-; fi

# Without what only debuggers read.
strip_to() { # file place
    cp "$1" "$2"
    case $platform in
    linux-*) "${tools}strip" --strip-unneeded "$2" ;;
    esac
}

# contents CRATE PURL DIRECTORY CRATE_DIRECTORY writes the SBOM and the third-party notices of a package.
target=$(basename "$(dirname "$built")")
contents() {
    "$python" scripts/release/sbom.py "$1" "$target" "$2" >"$3/sbom.cdx.json"
    cp "target/notices/$4/LICENSE-THIRD-PARTY" "$3"
}

strip_to "$built/${prefix}quorlock_node.$ending" "$work/quorlock.node"
mkdir "$work/extras"
contents quorlock-node "pkg:npm/%40quorlock/native-$platform" "$work/extras" bindings-node
node bindings-node/scripts/pack.mjs "$packages" native "$platform" "$work/quorlock.node" "$work/extras"

archive() { # folder
    "$python" scripts/release/archive.py "$work/$1" "$packages/$1.tar.gz"
    echo "$packages/$1.tar.gz"
}

folder=libquorlock-$version-$platform
mkdir "$work/$folder"
cp LICENSE* "$work/$folder"
contents quorlock-c pkg:generic/libquorlock "$work/$folder" bindings-c
libraries=("$built/${prefix}quorlock.$ending")
# None for Windows: some linkers would take it for `-lquorlock`, and ask for more libraries.
case $platform in
linux-*) libraries+=("$built/libquorlock.a") ;;
darwin-*)
    # What debuggers read names the folders that it was built in.
    target/release-toolchain/strip/rust-objcopy --strip-debug "$built/libquorlock.a" "$work/libquorlock.a"
    libraries+=("$work/libquorlock.a")
    ;;
esac
DESTDIR=$work/$folder PREFIX=/usr LD=${tools}ld OBJCOPY=${tools}objcopy AR=${tools}ar NM=${tools}nm STRIP=${tools}strip \
    bash bindings-c/install/install.sh "${libraries[@]}" >/dev/null
mv "$work/$folder"/usr/* "$work/$folder"
rmdir "$work/$folder/usr"
# It may stand anywhere, so its paths are told from where quorlock.pc is.
# shellcheck disable=SC2016
sed -i 's|=/usr$|=${pcfiledir}/../..|; s|=/usr/|=${prefix}/|' "$work/$folder/lib/pkgconfig/quorlock.pc"
archive "$folder"

command=$built/quorlock
if [[ $platform == win32-* ]]; then command+=.exe; fi
if [[ $platform != *-gnu ]]; then
    # The static one for musl runs on every Linux.
    folder=quorlock-command-$version-${platform%-musl}
    mkdir "$work/$folder"
    strip_to "$command" "$work/$folder/$(basename "$command")"
    cp LICENSE* core/cli/README.md "$work/$folder"
    contents quorlock-cli pkg:cargo/quorlock-cli "$work/$folder" core/cli
    archive "$folder"
fi
