#!/usr/bin/env bash
# Publishes a release to one registry. Skips what is already there, so it can be repeated after a partial failure.
# The release workflow and `make test-publishing` both run this script.
set -euo pipefail

usage() {
    cat >&2 <<'END'
usage: publish.sh pypi DIRECTORY UPLOAD_URL INDEX_URL
       publish.sh npm DIRECTORY REGISTRY_URL
       publish.sh crates VERSION INDEX_URL
       publish.sh github DIRECTORY TAG
END
    exit 2
}

publish_pypi() {
    local directory=$1 upload_url=$2 index_url=$3 file
    local files=("$directory"/*.whl)
    # The source distribution is last. Otherwise pip would compile it while the wheels are missing.
    shopt -s nullglob
    for file in "${files[@]}" "$directory"/quorlock-[0-9]*.tar.gz; do
        uv publish --no-config --publish-url "$upload_url" --check-url "$index_url" "$file"
    done
}

publish_npm() {
    local directory registry=$2 file package tag
    directory=$(realpath "$1")
    local options=(--registry "$registry" "--@quorlock:registry=$registry")
    # The native packages are first, because the main package depends on them.
    for file in "$directory"/quorlock-native-*.tgz "$directory"/quorlock-[0-9]*.tgz; do
        package=$(tar -xzOf "$file" package/package.json | jq --raw-output '"\(.name)@\(.version)"')
        if [[ -n $(npm view "${options[@]}" "$package" version 2>/dev/null) ]]; then
            echo "$package is already published"
            continue
        fi
        tag=latest
        if [[ ${package##*@} == *-* ]]; then tag=next; fi
        npm publish "${options[@]}" --loglevel warn --access public --tag "$tag" "$file"
    done
}

# Uploads to Cargo's default registry. INDEX_URL must be that registry's sparse index.
publish_crates() {
    local version=$1 index_url=$2 crate
    for crate in quorlock quorlock-cli; do
        if curl --silent --fail "$index_url/qu/or/$crate" |
            jq --slurp --exit-status --arg version "$version" 'any(.vers == $version)' >/dev/null; then
            echo "$crate $version is already published"
            continue
        fi
        # Verification would run the dependencies' build scripts with access to the token.
        cargo publish --locked --no-verify --package "$crate"
    done
}

# The release remains a draft until it has all its files.
publish_github() {
    local directory=$1 tag=$2 is_draft is_candidate=false
    if [[ $tag == *-* ]]; then is_candidate=true; fi
    if ! is_draft=$(gh release view "$tag" --json isDraft --jq .isDraft); then
        gh release create "$tag" --draft --verify-tag "--prerelease=$is_candidate" \
            --notes "See the [changelog](https://github.com/$GH_REPO/blob/$tag/CHANGELOG.md)."
    elif [[ $is_draft == false ]]; then
        echo "$tag is already published"
        return
    fi
    gh release upload "$tag" --clobber "$directory"/*
    gh release edit "$tag" --draft=false
}

for argument in "$@"; do
    [[ -n $argument ]] || usage
done
case ${1:-}:$# in
pypi:4 | npm:3 | crates:3 | github:3) "publish_$1" "${@:2}" ;;
*) usage ;;
esac
