# shellcheck shell=bash
# Functions that find and identify server programs. Source this file in the repository's root.
# It must work with bash 3.2 (macOS).

# Prints the product and version of a program, for example "Redis 7.0.15", or nothing if it is not a working server.
# The file name is not reliable, because Valkey packages also install `redis-server`. Valkey 7.2 reports no product name.
describe() {
    "$1" --version 2>/dev/null </dev/null |
        sed -nE 's/^Server /Valkey server /; s/^(Redis|Valkey) server v=([0-9]+\.[0-9]+\.[0-9]+).*/\1 \2/p' || true
}

# Usage: suits ROLE PROGRAM. The role DEFAULT is the only server of `make demo` and `make test`.
# The long tests need the other three roles.
suits() {
    local product major minor
    IFS=' .' read -r product major minor _ <<<"$(describe "$2")"
    local version=$((${major:-0} * 100 + ${minor:-0}))
    case $1 in
    DEFAULT) [[ $version -ge 700 ]] ;;
    VALKEY) [[ $product == Valkey && $version -ge 901 ]] ;;
    REDIS82) [[ $product == Redis && $version -ge 700 ]] ;;
    REDIS62) [[ $product == Redis && $version -eq 602 ]] ;;
    esac
}

# Succeeds if an absolute path is one of this clone's links, even if the link does not exist yet.
is_own_link() {
    case $1 in
    /*/valkey-server | /*/valkey-server-pinned | /*/redis-server-[68].2) ;;
    *) return 1 ;;
    esac
    [[ $1 == "$(pwd -P)"/.venv/servers/* || ${1%/*} -ef .venv/servers ]]
}

# Prints each server on PATH once, even if it has several names.
installed() {
    local program other found=()
    while IFS= read -r program; do
        if [[ $program != /* ]] || is_own_link "$program"; then continue; fi
        for other in ${found[@]+"${found[@]}"}; do
            if [[ $program -ef $other ]]; then continue 2; fi
        done
        found+=("$program")
        if [[ -n $(describe "$program") ]]; then echo "$program"; fi
    done <<<"$(type -aP valkey-server redis-server || true)"
}

# Prints the first server on PATH that suits a role. Fails if there is none.
installed_for() {
    local program
    while IFS= read -r program; do
        if suits "$1" "$program"; then
            echo "$program"
            return 0
        fi
    done <<<"$(installed)"
    return 1
}

# Prints the program that the user selected with QUORLOCK_VALKEY_SERVER. Fails if there is none.
selected() {
    [[ -n ${QUORLOCK_VALKEY_SERVER:-} ]] && ! is_own_link "$QUORLOCK_VALKEY_SERVER" && echo "$QUORLOCK_VALKEY_SERVER"
}
