#!/usr/bin/env bash
# Builds the packages of an earlier commit for this machine: package-commit.sh COMMIT node|python|c
# Prints the directory of the packages. Only the first call takes minutes.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
root=$PWD language=$2
source=$(bash scripts/extract-commit.sh "$1")
packages=$source/target/packages/$language

node_packages() {
    # The commit's sources may not compile with this clone's newer tools and types.
    npm ci --silent --ignore-scripts --include=dev --no-audit --no-fund
    export PATH=$source/node_modules/.bin:$PATH
    cd bindings-node
    mkdir -p ../target/node-types
    NAPI_TYPE_DEF_TMP_FOLDER=$source/target/node-types cargo build --quiet --locked --release -p quorlock-node
    node scripts/native.mjs "$CARGO_BUILD_TARGET/release"
    node scripts/build.mjs
    local platform
    platform=$(node -p '`${process.platform}-${process.arch}${process.platform === "linux" ? "-gnu" : ""}`')
    node scripts/pack.mjs "$unfinished" native "$platform" native/quorlock.node
    node scripts/pack.mjs "$unfinished" main "$platform"
}

python_packages() {
    cd bindings-python
    "$root/.venv/bin/maturin" build --quiet --locked --release --compatibility linux \
        --interpreter "$root/.venv/bin/python3" --out "$unfinished"
}

c_packages() {
    cargo build --quiet --locked --release -p quorlock-c
    local built=target/$CARGO_BUILD_TARGET/release
    DESTDIR=$source/target/installed PREFIX=/libquorlock bash bindings-c/install/install.sh "$built"/libquorlock.{so,a}
    tar -czf "$unfinished/libquorlock.tar.gz" -C target/installed libquorlock
}

if [[ ! -d $packages ]]; then
    echo "building the $language packages of $1 (some minutes the first time)" >&2
    unfinished=$packages.unfinished
    rm -rf "$unfinished"
    mkdir -p "$unfinished"
    # The languages of a commit share compiled dependencies. Commits do not share a target directory, because Cargo
    # compares modification times and could mistake the engine of one commit for the engine of another.
    CARGO_BUILD_TARGET=$(rustc -vV | sed -n 's/^host: //p')
    export CARGO_BUILD_TARGET CARGO_TARGET_DIR=$source/target
    (
        cd "$source"
        "${language}_packages"
    ) >&2
    mv "$unfinished" "$packages"
fi
echo "$packages"
