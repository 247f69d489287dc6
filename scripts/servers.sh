#!/usr/bin/env bash
# Checks and tests the server programs of the long tests. scripts/fetch-servers.sh installs them.
#
#   servers.sh show            print the program for each role; fail if a role has no suitable program
#   servers.sh test [BINARY…]  run the conformance and fault suites on each binary (default: those on PATH, or else
#                              those in .venv/servers). SUITES replaces the arguments for `cargo test`.
#
# A role uses the program in QUORLOCK_<ROLE>_SERVER, or else its link in .venv/servers.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/find-servers.sh

roles=(VALKEY REDIS82 REDIS62)
links=(valkey-server redis-server-8.2 redis-server-6.2)
requirements=('Valkey 9.1+' 'Redis 7.0+' 'Redis 6.2')

show() {
    local index variable program version status=0
    for index in "${!roles[@]}"; do
        variable=QUORLOCK_${roles[index]}_SERVER
        program=${!variable:-.venv/servers/${links[index]}}
        version=$(describe "$program")
        if suits "${roles[index]}" "$program"; then
            echo "servers: using $version ($program)"
        else
            echo "servers: this command needs ${requirements[index]}, but $program is ${version:-missing or broken}." \
                "Run \`make install-servers\`, or set $variable to the server's path." >&2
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
        echo 'servers: no redis-server or valkey-server on PATH, so the servers in .venv/servers are tested'
        for binary in "${links[@]}"; do set -- "$@" ".venv/servers/$binary"; done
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
        if [[ $version == 'Redis '[0-6].* ]]; then
            echo "servers: testing $version ($binary) in the tests for the oldest server; the other tests need 7.0 or later"
            settings=("QUORLOCK_REDIS62_SERVER=$binary")
        else
            echo "servers: testing $version ($binary)"
            settings=("QUORLOCK_SERVER_UNDER_TEST=$binary")
            for role in "${roles[@]}"; do
                if suits "$role" "$binary"; then settings+=("QUORLOCK_${role}_SERVER=$binary"); fi
            done
        fi
        if env "${settings[@]}" "${MAKE:-make}" --no-print-directory test-rust QUORLOCK_LONG=1 \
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
show) show ;;
test) run_suites "${@:2}" ;;
*)
    echo 'usage: servers.sh show | test [BINARY…]' >&2
    exit 2
    ;;
esac
