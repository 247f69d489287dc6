#!/usr/bin/env bash
# Runs the owner's one-time steps in docs/internals/releasing.md. Each command can be repeated after a failure.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

slug=$(sed -n 's|^repository = "https://github.com/\(.*\)"$|\1|p' Cargo.toml)
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
# The tests set this variable.
registry=${QUORLOCK_NPM_REGISTRY:-https://registry.npmjs.org}
index=https://index.crates.io

fail() {
    echo "$1" >&2
    exit 1
}

check_names() {
    local url status
    for url in https://pypi.org/simple/quorlock/ "$registry/quorlock" "$index"/qu/or/quorlock{,-cli}; do
        status=$(curl --silent --show-error --location --output /dev/null --write-out '%{http_code}' "$url")
        [[ $status == 404 ]] || fail "$url returned HTTP $status instead of 404. Check whether the name is taken."
    done
}

setup() { # OWNER/NAME
    local api=repos/$1 name user method=POST rules rule
    local pages=$api/environments/github-pages
    name=$(gh api "$api" --jq 'select(.private | not) | .full_name')
    # npm compares a package's repository with its provenance, including the case.
    [[ $name == "$1" ]] || fail "$1 is not the exact name of a public repository. Check its visibility and capitalization."
    check_names
    user=$(gh api user --jq .id)
    gh api --silent --method PUT "$api/environments/release" --input - <<<"{\"reviewers\": [{\"type\": \"User\", \"id\": $user}]}"
    gh api --silent --method PUT "$api/private-vulnerability-reporting"
    if gh api --silent "$api/pages" 2>/dev/null; then method=PUT; fi
    gh api --silent --method "$method" "$api/pages" -f build_type=workflow
    # By default, Pages rejects a deployment from a tag.
    gh api --silent --method PUT "$pages" --input - \
        <<<'{"deployment_branch_policy": {"protected_branches": false, "custom_branch_policies": true}}'
    rules=$(gh api "$pages/deployment-branch-policies" --jq '[.branch_policies[] | "\(.type):\(.name)"] | join(" ")')
    for rule in branch:main 'tag:v*'; do
        if [[ " $rules " == *" $rule "* ]]; then continue; fi
        gh api --silent --method POST "$pages/deployment-branch-policies" -f "name=${rule#*:}" -f "type=${rule%:*}"
    done
    echo "$1 is ready for the Release workflow"
}

log_in_to_npm() {
    npm whoami --registry "$registry" >/dev/null 2>&1 || npm login --registry "$registry"
}

upload() {
    local commit run directory=target/first-release
    [[ $version == *-rc.* ]] || fail "$version is not a release candidate. Only the Release workflow publishes a final version."
    # Cargo packs the working tree, so the tree must be the tested commit.
    [[ -z $(git status --porcelain) ]] || fail 'The working tree has changes. Remove them first.'
    commit=$(git rev-parse HEAD)
    run=$(gh run list --repo "$slug" --workflow release.yml --event push --commit "$commit" --status waiting \
        --json databaseId --jq '.[0].databaseId // empty')
    [[ -n $run ]] || fail "No Release run of this commit is waiting for approval. Check out v$version, and wait for its tests. If you approved too early, re-run the failed jobs."
    rm -rf "$directory"
    gh run download "$run" --repo "$slug" --name packages-0 --dir "$directory"
    log_in_to_npm
    bash scripts/release/publish.sh crates "$version" "$index"
    bash scripts/release/publish.sh npm "$directory" "$registry"
    # Running on the tag also tests that Pages accepts a release's deployment.
    gh workflow run docs.yml --repo "$slug" --ref "v$version"
}

add_publisher() { # package
    npm trust github "$1" --registry "$registry" --repository "$slug" --file release.yml --environment release --allow-publish --yes
}

trust_package() { # package
    local errors id
    # Only stderr is captured, because npm asks for the second factor only if stdout is a terminal.
    if { errors=$(add_publisher "$1" 2>&1 >&3); } 3>&1; then return; fi
    [[ $errors == *E409* ]] || fail "$errors"
    # This workflow's publisher may have expired, so it is replaced.
    id=$(npm trust list "$1" --registry "$registry" --json | jq --raw-output --arg slug "$slug" \
        'select(.repository == $slug and .file == "release.yml" and .environment == "release") | .id')
    [[ -n $id ]] || fail "$1 has a different trusted publisher. Inspect it with: npm trust list $1"
    npm trust revoke "$1" --registry "$registry" --id "$id"
    add_publisher "$1"
}

trust() {
    local table package
    [[ $(npm trust github --help) == *--allow-publish* ]] || fail 'This npm cannot add the publishers. Install npm 11.15 or later.'
    log_in_to_npm
    source scripts/release/platforms.sh
    for package in quorlock $(awk 'NF { print "@quorlock/native-" $1 }' <<<"$table"); do
        trust_package "$package"
        sleep 2 # npm recommends this pause to avoid its rate limit.
    done
}

case ${1:-}:$# in
setup:2 | upload:1 | trust:1) "$@" ;;
*) fail 'usage: first-release.sh setup OWNER/NAME | upload | trust' ;;
esac
