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

npm_package() { # file
    tar -xzOf "$1" package/package.json | jq --raw-output '"\(.name)@\(.version)"'
}

npm_serves() { # name@version
    [[ -n $(npm view "${npm_options[@]}" --prefer-online "$1" version 2>/dev/null) ]]
}

upload_to_npm() { # file
    local package tag=latest errors status=0
    package=$(npm_package "$1")
    if npm_serves "$package"; then
        echo "$package is already published"
        return
    fi
    if [[ ${package##*@} == *-* ]]; then tag=next; fi
    # Only stderr is captured, because npm asks for the second factor only if stdout is a terminal.
    { errors=$(npm publish "${npm_options[@]}" --loglevel warn --access public --tag "$tag" "$1" 2>&1 >&3) || status=$?; } 3>&1
    if [[ -n $errors ]]; then echo "$errors" >&2; fi
    if [[ $errors == *'publish over '*'previously '* ]]; then
        echo "$package was uploaded earlier"
        return
    fi
    return "$status"
}

# npm scans each upload before it serves that upload. A scan usually takes 5 minutes, but can exceed an hour.
wait_for_npm() { # file…
    local file package polls_left=720
    for file in "$@"; do
        package=$(npm_package "$file")
        until npm_serves "$package"; do
            if ((polls_left-- == 0)); then
                echo "npm does not serve $package after 2 hours. Check whether npm holds it for review, and repeat this step." >&2
                exit 1
            fi
            echo "waiting until npm serves $package"
            sleep 10
        done
    done
}

publish_npm() {
    local directory file
    directory=$(realpath "$1")
    npm_options=(--registry "$2" "--@quorlock:registry=$2")
    for file in "$directory"/quorlock-native-*.tgz; do upload_to_npm "$file"; done
    # npm omits an unavailable optional dependency from a user's lock file, which `npm ci` later rejects.
    wait_for_npm "$directory"/quorlock-native-*.tgz
    for file in "$directory"/quorlock-[0-9]*.tgz; do upload_to_npm "$file"; done
    wait_for_npm "$directory"/quorlock-[0-9]*.tgz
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
