#!/usr/bin/env bash
# Builds this machine's wheel and npm packages with the release profile: build-packages.sh DIRECTORY
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
root=$PWD packages=$(realpath -m "$1")
mkdir -p "$packages" target/node-types
rm -f "$packages"/quorlock-*.{whl,tgz}

wheel() {
    cd bindings-python
    "$root/.venv/bin/maturin" build --quiet --release --strip --locked --target-dir "$root/target/wheel" \
        --compatibility linux --interpreter "$root/.venv/bin/python3" --out "$packages"
}

npm_packages() {
    cd bindings-node
    export NAPI_TYPE_DEF_TMP_FOLDER=$root/target/node-types
    if [[ ! -e $NAPI_TYPE_DEF_TMP_FOLDER/quorlock-node ]]; then export NAPI_FORCE_BUILD_QUORLOCK_NODE=1; fi
    cargo build --quiet --release --locked -p quorlock-node
    node scripts/native.mjs "${CARGO_BUILD_TARGET:-.}/release"
    node scripts/build.mjs
    strip --strip-unneeded native/quorlock.node
    local platform
    # shellcheck disable=SC2016 # Node.js expands the template.
    platform=$(node -p '`linux-${process.arch}-${process.report.getReport().header.glibcVersionRuntime ? "gnu" : "musl"}`')
    node scripts/pack.mjs "$packages" native "$platform" native/quorlock.node
    node scripts/pack.mjs "$packages" main "$platform"
}

# The bindings enable different features of the engine's dependencies, so they cannot share a compiled engine. Each build
# mostly uses one core, so the builds run concurrently in separate target directories.
echo 'building the wheel and the npm packages with the release profile (some minutes the first time)'
wheel &
python_build=$!
npm_packages &
node_build=$!
status=0
wait "$python_build" || status=$?
wait "$node_build" || status=$?
exit "$status"
