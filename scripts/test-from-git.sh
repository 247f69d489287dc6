#!/usr/bin/env bash
# Runs the installation commands of docs/install.md as written, each in an empty directory, and uses the result:
# test-from-git.sh [npm|pip|cargo-add|cargo-install|make]… The commands install a fresh clone of the last commit.
# tests/docs checks that the READMEs and the quick starts show the same commands.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# What they have in common is built once, and quickly: only the way is tried here.
export CARGO_TARGET_DIR=$root/target/from-git CARGO_INCREMENTAL=0
export CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16

export CLONE=$work/clone
git clone --quiet "$root" "$CLONE"
mkdir -p "$CARGO_TARGET_DIR"
ln -s "$CARGO_TARGET_DIR" "$CLONE/target"

# Runs the documented command that starts with $1.
documented() {
    local command
    command=$(grep "^$1 .*CLONE" "$root/docs/install.md")
    echo "+ $command"
    bash -euc "$command"
}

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
    if PATH=${path%:} documented 'npm install' >without 2>&1 || ! grep -q 'requires Rust' without; then
        cat without >&2
        return 1
    fi
    documented 'npm install'
    node_modules/.bin/quorlock --version
    node --eval "
        const { Client } = require('quorlock')
        const client = new Client(['memory://git'])
        client.mutex('a').using((guard) => console.log('npm: held', guard.fencingToken > 0)).then(() => client.close())"

    in_folder npm-pack
    TMPDIR=$work documented 'build=.* npm install'
    node "$root/tests/release/package-managers.mjs" . "$CLONE"
}

from_pip() {
    in_folder pip
    python3 -m venv env
    PATH=$PWD/env/bin:$PATH documented 'pip install'
    ls env/lib/*/site-packages/quorlock-*.dist-info/licenses/LICENSE-{APACHE,MIT}
    env/bin/quorlock --version
    env/bin/python3 -c "
from quorlock import Client
with Client(['memory://git']) as client, client.mutex('a').using() as guard:
    print('pip: held', guard.fencing_token > 0)"
}

from_cargo-add() {
    in_folder cargo-add
    cargo init --quiet --name user
    documented 'cargo add'
    cat >src/main.rs <<'END'
fn main() -> quorlock::Result<()> {
    let client = quorlock::blocking::Client::connect(["memory://git"])?;
    let guard = client.mutex("a").acquire(())?;
    println!("cargo add: held {}", guard.is_held());
    guard.release().map(drop)
}
END
    cargo run --quiet --release
}

from_cargo-install() {
    in_folder cargo-install
    CARGO_INSTALL_ROOT=$PWD documented 'cargo install'
    bin/quorlock --version
}

from_make() {
    in_folder make
    # The command installs into $HOME, but Rust must still find its toolchain.
    export CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}
    HOME=$PWD documented make
    bash "$CLONE/bindings-c/install/use.sh" "$PWD/.local"
}

wanted=("$@")
[[ $# -gt 0 ]] || wanted=(npm pip cargo-add cargo-install make)
for way in "${wanted[@]}"; do
    "from_$way"
done
