#!/usr/bin/env bash
# Tests an installed copy of the library. Builds and runs use.c in a temporary directory with the compiler alone,
# with pkg-config and with CMake. The static links also include cancel.c.
#
#     use.sh PREFIX
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
prefix=$(cd "$1" && pwd)
cc=${CC:-cc}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp "$here"/{use.c,cancel.c,other.rs,CMakeLists.txt} "$work"
cd "$work"
unset LD_LIBRARY_PATH

# Usage: expect LABEL COMMAND...
expect() {
    local output
    output=$("${@:2}")
    [[ $output == *'held with token yes'* ]] || { echo "$1: unexpected output: $output" >&2 && exit 1; }
    echo "$1: $output"
}

"$cc" -Wall -Wextra -Werror use.c -o plain -I"$prefix/include" -L"$prefix/lib" -lquorlock -Wl,-rpath,"$prefix/lib"
expect 'compiler' ./plain

if command -v valgrind >/dev/null; then
    expect 'valgrind' valgrind --quiet --leak-check=full --error-exitcode=1 \
        --suppressions="$prefix/share/quorlock/quorlock.supp" ./plain
else
    echo 'valgrind is not installed: skipped'
fi

if command -v pkg-config >/dev/null; then
    export PKG_CONFIG_PATH=$prefix/lib/pkgconfig
    # shellcheck disable=SC2046
    "$cc" use.c -o with-pkg-config $(pkg-config --cflags --libs quorlock)
    expect 'pkg-config' env LD_LIBRARY_PATH="$prefix/lib" ./with-pkg-config
    if [[ -e $prefix/lib/libquorlock.a ]]; then
        # shellcheck disable=SC2046
        "$cc" use.c -fexceptions cancel.c -o static $(pkg-config --cflags --libs --static quorlock | sed 's/-lquorlock/-l:libquorlock.a/')
        expect 'static library' ./static
        if [[ -e $("$cc" -print-file-name=libc.a) ]]; then
            # Hide the linker's warnings that glibc still loads modules at run time for host and user lookups.
            # shellcheck disable=SC2046
            "$cc" -static use.c -fexceptions cancel.c -o all-static $(pkg-config --cflags --libs --static quorlock) 2>static.log ||
                { cat static.log >&2 && exit 1; }
            expect 'all static' ./all-static
        fi
    fi
else
    echo 'pkg-config is not installed: skipped'
fi

# Link together with another static Rust library, in both orders.
if [[ -e $prefix/lib/libquorlock.a ]] && command -v rustc >/dev/null; then
    rustc --edition 2024 -O --crate-type staticlib other.rs -o libother.a
    for order in 'libother.a libquorlock.a' 'libquorlock.a libother.a'; do
        # shellcheck disable=SC2086
        "$cc" -DWITH_OTHER use.c -o combined -I"$prefix/include" -L. -L"$prefix/lib" \
            $(printf -- '-l:%s ' $order) -lm
        expect "with another Rust library, $order" ./combined
    done
fi

if command -v cmake >/dev/null; then
    cmake -S . -B build -DCMAKE_PREFIX_PATH="$prefix" -DWITH_CANCEL=ON >cmake.log 2>&1 ||
        { cat cmake.log >&2 && exit 1; }
    cmake --build build >>cmake.log 2>&1 || { cat cmake.log >&2 && exit 1; }
    expect 'CMake' build/use
    if [[ -e build/use-static ]]; then
        expect 'CMake, static library' build/use-static
    fi
else
    echo 'CMake is not installed: skipped'
fi
