#!/usr/bin/env bash
# Installs the header, the libraries, quorlock.pc, the CMake package and the Valgrind suppressions.
#
#     install.sh SHARED_LIBRARY [STATIC_LIBRARY]
#
# The extension of SHARED_LIBRARY selects the layout: .dylib for macOS, .dll for Windows, otherwise Linux.
# For a .dll, the import library libquorlock.dll.a must be in the same directory.
#
# Environment variables:
#     PREFIX                        installation prefix (default: /usr/local)
#     LIBDIR, INCLUDEDIR, DATADIR   override PREFIX/lib, PREFIX/include and PREFIX/share
#     DESTDIR                       staging directory that is prepended to all paths, for packaging
#     LD, OBJCOPY, AR, NM, STRIP    override the GNU binutils programs
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
header=$here/../include/quorlock.h
shared=$1
static=${2:-}
prefix=${PREFIX:-/usr/local}
libdir=${LIBDIR:-$prefix/lib}
includedir=${INCLUDEDIR:-$prefix/include}
datadir=${DATADIR:-$prefix/share}
root=${DESTDIR:-}
version=$(sed -n 's/^#define QUORLOCK_VERSION "\(.*\)"$/\1/p' "$header")

for path in "$prefix" "$libdir" "$includedir" "$datadir"; do
    if [[ $path != /* || $path =~ [[:space:]] ]]; then
        echo "install.sh: $path must be an absolute path without whitespace" >&2
        exit 2
    fi
done

# Usage: render_template TEMPLATE DESTINATION
render_template() {
    sed -e "s|@PREFIX@|$prefix|" -e "s|@LIBDIR@|$libdir|" -e "s|@INCLUDEDIR@|$includedir|" \
        -e "s|@DATADIR@|$datadir|" -e "s|@VERSION@|$version|g" "$here/$1" >"$2"
    chmod 644 "$2"
}

# Usage: prelink_static STATIC_LIBRARY FUNCTION_NAMES DESTINATION
#
# Links the static library into one object that exports only the functions of quorlock.h, and drops unused code.
# Cargo's archive also exports Rust's standard library, which would clash with any other static Rust library.
prelink_static() {
    local work roots=()
    work=$(mktemp -d)
    for name in $2; do
        roots+=(-u "$name")
    done
    # Dissolve section groups. Otherwise the final link would discard a group that another library also contains.
    "${LD:-ld}" -r --gc-sections --force-group-allocation "${roots[@]}" "$1" -o "$work/quorlock.o"
    # Strip the undefined symbols of dropped code, because the C library may not provide them. Keep Rust's symbols for
    # debuggers and profilers. Remove the LLVM bitcode sections, which are invalid after being concatenated.
    "${OBJCOPY:-objcopy}" --wildcard --keep-global-symbol='quorlock_*' \
        --strip-unneeded --keep-symbol='_ZN*' --keep-symbol='_R*' \
        --remove-section=.llvmbc --remove-section=.llvmcmd "$work/quorlock.o"
    rm -f "$3"
    "${AR:-ar}" rcs "$3" "$work/quorlock.o"
    chmod 644 "$3"
    rm -r "$work"
}

install -d "$root$includedir" "$root$libdir/pkgconfig" "$root$libdir/cmake/quorlock"
install -m 644 "$header" "$root$includedir/quorlock.h"
render_template quorlock.pc.in "$root$libdir/pkgconfig/quorlock.pc"
render_template quorlock-config.cmake.in "$root$libdir/cmake/quorlock/quorlock-config.cmake"
render_template quorlock-config-version.cmake.in "$root$libdir/cmake/quorlock/quorlock-config-version.cmake"
case $shared in
*.dylib)
    # The file name must match the install name that build.rs sets.
    install -m 755 "$shared" "$root$libdir/libquorlock.2.dylib"
    ln -sf libquorlock.2.dylib "$root$libdir/libquorlock.dylib"
    if [[ -n $static ]]; then install -m 644 "$static" "$root$libdir/libquorlock.a"; fi
    ;;
*.dll)
    install -d "$root$prefix/bin"
    install -m 755 "$shared" "$root$prefix/bin/quorlock.dll"
    # GCC searches for the first name, and other toolchains for the second.
    for name in libquorlock.dll.a quorlock.lib; do
        install -m 644 "${shared%/*}/libquorlock.dll.a" "$root$libdir/$name"
    done
    ;;
*)
    install -m 755 "$shared" "$root$libdir/libquorlock.so.$version"
    "${STRIP:-strip}" --strip-unneeded "$root$libdir/libquorlock.so.$version"
    ln -sf "libquorlock.so.$version" "$root$libdir/libquorlock.so.2"
    ln -sf libquorlock.so.2 "$root$libdir/libquorlock.so"
    if [[ -n $static ]]; then
        functions=$("${NM:-nm}" -D --defined-only "$shared" | awk '$3 ~ /^quorlock_/ { print $3 }')
        prelink_static "$static" "$functions" "$root$libdir/libquorlock.a"
    fi
    install -d "$root$datadir/quorlock"
    install -m 644 "$here/quorlock.supp" "$root$datadir/quorlock/quorlock.supp"
    ;;
esac
if [[ $shared == *.dylib || $shared == *.dll ]]; then
    # Remove the lines that apply only to Linux.
    sed -i '/^suppressions=/d; /^Libs.private:/d' "$root$libdir/pkgconfig/quorlock.pc"
fi
echo "Installed quorlock $version in $root$prefix"
