#!/usr/bin/env bash
# Finds the Redis and Valkey binaries that the tests use.
#
#   servers.sh choose ROLE     print the binary for VALKEY, REDIS82 or REDIS62, or nothing if there is none
#   servers.sh show            print the binary and version for each role; fail if a role has no binary
#   servers.sh test [BINARY…]  run the conformance and fault suites on each binary (default: those on PATH, or else
#                              the pinned ones). SUITES replaces the arguments for `cargo test`.
#
# A role uses the binary in QUORLOCK_<ROLE>_SERVER, or else the newest suitable binary on PATH, or else the pinned one.
# VALKEY takes Valkey 9.1 or later, REDIS82 takes Redis 7.0 or later, and REDIS62 takes Redis 6.2.
set -euo pipefail

root=$(CDPATH='' cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.." && pwd)
roles=(VALKEY REDIS82 REDIS62)

# Prints the product and version of a binary, for example "Redis 7.0.15". The file name is not reliable, because Valkey
# packages also install `redis-server`. Valkey 7.2 reports no product name.
describe() {
    "$1" --version 2>/dev/null </dev/null |
        sed -nE 's/^Server /Valkey server /; s/^(Redis|Valkey) server v=([0-9]+\.[0-9]+\.[0-9]+).*/\1 \2/p' || true
}

# Prints the role that a binary can take, if any.
role_of() {
    local product major minor
    IFS=' .' read -r product major minor _ <<<"$(describe "$1")"
    local version=$((${major:-0} * 100 + ${minor:-0}))
    if [[ $product == Valkey ]] && ((version >= 901)); then
        echo VALKEY
    elif [[ $product == Redis ]] && ((version >= 700)); then
        echo REDIS82
    elif [[ $product == Redis ]] && ((version == 602)); then
        echo REDIS62
    fi
}

# Prints each server on PATH once, even if it has several names.
installed() {
    local binary other found=()
    while IFS= read -r binary; do
        for other in ${found[@]+"${found[@]}"}; do
            if [[ $binary -ef $other ]]; then continue 2; fi
        done
        found+=("$binary")
        if [[ $binary == /* && -n $(describe "$binary") ]]; then echo "$binary"; fi
    done < <(type -aP valkey-server redis-server || true)
}

pinned() {
    local binary=$root/.venv/servers/
    case $1 in
    VALKEY) binary+=valkey-server ;;
    REDIS82) binary+=redis-server-8.2 ;;
    REDIS62) binary+=redis-server-6.2 ;;
    esac
    if [[ -f $binary ]]; then echo "$binary"; fi
}

choose() {
    local variable=QUORLOCK_$1_SERVER binary newest
    if [[ -n ${!variable:-} ]]; then
        echo "${!variable}"
        return
    fi
    newest=$(installed | while IFS= read -r binary; do
        if [[ $(role_of "$binary") == "$1" ]]; then printf '%s\t%s\n' "$(describe "$binary")" "$binary"; fi
    done | sort -V | tail -n 1 | cut -f 2)
    if [[ -n $newest ]]; then echo "$newest"; else pinned "$1"; fi
}

show() {
    local role binary version status=0
    for role in "${roles[@]}"; do
        binary=$(choose "$role")
        version=$(describe "${binary:-false}")
        if [[ -n $version ]]; then
            echo "servers: using $version ($binary)"
        else
            echo "servers: no working server for QUORLOCK_${role}_SERVER${binary:+ ($binary)}. Run \`make setup\`, install the server, or set the variable to a binary." >&2
            status=1
        fi
    done
    return $status
}

run_suites() {
    local binary version role settings results=() status=0
    if (($# == 0)); then
        while IFS= read -r binary; do set -- "$@" "$binary"; done < <(installed)
    fi
    if (($# == 0)); then
        echo 'servers: no redis-server or valkey-server on PATH, so the pinned servers are tested'
        while IFS= read -r binary; do set -- "$@" "$binary"; done < <(for role in "${roles[@]}"; do pinned "$role"; done)
    fi
    for binary in "$@"; do
        if [[ ! -f $binary || -z $(describe "$binary") ]]; then
            echo "servers: $binary is not a Redis or Valkey server. Pass the path to redis-server or valkey-server." >&2
            return 2
        fi
    done
    for binary in "$@"; do
        # The tests run in another directory. Links are kept, because Redis selects its mode by its file name.
        [[ $binary == /* ]] || binary=$PWD/$binary
        version=$(describe "$binary")
        role=$(role_of "$binary")
        if [[ $version == 'Redis '[0-6].* ]]; then
            echo "servers: testing $version ($binary) in the tests for the oldest server; the other tests need 7.0 or later"
            settings=("QUORLOCK_REDIS62_SERVER=$binary")
        else
            echo "servers: testing $version ($binary)"
            settings=("QUORLOCK_SERVER_UNDER_TEST=$binary" ${role:+"QUORLOCK_${role}_SERVER=$binary"})
        fi
        if env "${settings[@]}" "${MAKE:-make}" --no-print-directory -C "$root" test-rust \
            ARGS="${SUITES:---test conformance --test faults --test campaign}"; then
            results+=("passed: $version ($binary)")
        else
            results+=("FAILED: $version ($binary)")
            status=1
        fi
    done
    printf 'servers: %s\n' "${results[@]}"
    return $status
}

case ${1:-} in
choose) choose "$2" ;;
show) show ;;
test) run_suites "${@:2}" ;;
*)
    echo 'usage: servers.sh choose ROLE | show | test [BINARY…]' >&2
    exit 2
    ;;
esac
