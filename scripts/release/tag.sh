#!/usr/bin/env bash
# Sets the version, commits it, and pushes the tag that starts the Release workflow. It can be repeated after a failed push.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

fail() {
    echo "$1" >&2
    exit 1
}

case $#:${1:-}:${2:-} in
1:[0-9]*: | 3:[0-9]*:--repository) tag=v$1 ;;
*) fail 'usage: tag.sh VERSION [--repository OWNER/NAME]' ;;
esac
[[ $(git branch --show-current) == main ]] || fail 'A release is made from main. Switch to that branch.'
[[ -z $(git status --porcelain) ]] || fail 'The working tree has changes. Commit or remove them first.'

if tagged=$(git rev-parse --quiet --verify "refs/tags/$tag^{commit}"); then
    [[ $tagged == "$(git rev-parse HEAD)" ]] ||
        fail "$tag already names another commit. If the tag was never pushed, run 'git tag --delete $tag' and repeat. Otherwise, see docs/internals/releasing.md."
    [[ $# == 1 || $(<Cargo.toml) == *"github.com/$3\""* ]] || fail "$tag has another repository address. Choose a new version."
else
    python3 scripts/release/set_version.py "$@"
    git diff --quiet || git commit --all --message "Release $1"
    git tag "$tag"
fi
git push --atomic origin main "$tag"
