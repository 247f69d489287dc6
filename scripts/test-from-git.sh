#!/usr/bin/env bash
# Installs from this repository's git URL as people do it, each in an empty folder, and takes a lock:
# test-from-git.sh [npm|pip|cargo-add|cargo-install]… What is committed is installed.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
url=git+file://$root
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# What they have in common is built once, and quickly: only the way is tried here.
export CARGO_TARGET_DIR=$root/target/from-git CARGO_INCREMENTAL=0
export CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16

in_folder() {
    mkdir -p "$work/$1"
    cd "$work/$1"
}

from_npm() {
    in_folder npm
    npm init --yes >/dev/null
    # Without cargo on PATH, the installation must fail and name the missing tool.
    local folder path=''
    for folder in ${PATH//:/ }; do
        [[ -e $folder/cargo ]] || path+=$folder:
    done
    if PATH=${path%:} npm install "$url" >without 2>&1 || ! grep -q 'requires Rust' without; then
        cat without >&2
        return 1
    fi
    npm install "$url"
    npx quorlock --version
    node --eval "
        const { Client } = require('quorlock')
        const client = new Client(['memory://git'])
        client.mutex('a').using((guard) => console.log('npm: held', guard.fencingToken > 0)).then(() => client.close())"
}

from_pip() {
    in_folder pip
    python3 -m venv env
    # An older pip takes no URL without a host.
    env/bin/python3 -m pip install --quiet "quorlock @ git+file://localhost$root#subdirectory=bindings-python"
    env/bin/quorlock --version
    env/bin/python3 -c "
from quorlock import Client
with Client(['memory://git']) as client, client.mutex('a').using() as guard:
    print('pip: held', guard.fencing_token > 0)"
}

from_cargo-add() {
    in_folder cargo-add
    cargo init --quiet --name user
    cargo add --quiet quorlock --git "file://$root"
    cat >src/main.rs <<'END'
fn main() -> quorlock::Result<()> {
    let client = quorlock::blocking::Client::connect(["memory://git"])?;
    let guard = client.mutex("a").acquire(())?;
    println!("cargo add: held {}", guard.is_held());
    guard.release().map(drop)
}
END
    cargo run --quiet
}

from_cargo-install() {
    in_folder cargo-install
    cargo install --quiet --locked --git "file://$root" --root . quorlock-cli
    bin/quorlock --version
}

wanted=("$@")
[[ $# -gt 0 ]] || wanted=(npm pip cargo-add cargo-install)
for way in "${wanted[@]}"; do
    "from_$way"
done
