#!/usr/bin/env bash
# The house rules that no compiler checks. Prints each finding as file:line: reason and fails if
# there is any. Reads tracked files and new ones that are not ignored; changes nothing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# An archive has no list of its files, or somebody else's.
if [[ $(git rev-parse --show-toplevel 2>/dev/null) != "$(pwd -P)" ]]; then
    echo 'house rules: this is no checkout, so nothing was looked at'
    exit 0
fi

lines_max=800
bytes_max=$((1024 * 1024))
found=0

finding() { # location reason
    printf '%s: %s\n' "$1" "$2"
    found=$((found + 1))
}

# files PATHSPEC…: what git knows or would add, without what was deleted from the working tree.
files() {
    local file
    git ls-files -z --cached --others --exclude-standard -- "$@" |
        while IFS= read -r -d '' file; do
            if [[ -f $file ]]; then printf '%s\0' "$file"; fi
        done | sort -zu
}

# lines REGEX REASON PATHSPEC…: one finding for each line that matches.
lines() {
    local regex=$1 reason=$2 file number
    shift 2
    while IFS= read -r -d '' file; do
        while IFS=: read -r number _; do
            finding "$file:$number" "$reason"
        done < <(grep -nIE -e "$regex" -- "$file" || true)
    done < <(files "$@")
}

# Lines of a file above its test module. A `#[cfg(test)]` on anything else does not end the count.
lines_before_tests() {
    awk '
        /^#!\[cfg\(test\)\]/ { print 0; done = 1; exit }
        /^#\[cfg\((test|all\(test,.*)\)\]/ { marker = NR; next }
        marker && /^#\[/ { next }
        marker && /^(pub(\([a-z]+\))? )?mod [a-z_]+ *\{/ { print marker - 1; done = 1; exit }
        { marker = 0 }
        END { if (!done) print NR }
    ' "$1"
}

while IFS= read -r -d '' file; do
    case $file in
    */tests.rs | */tests/*) continue ;;
    esac
    count=$(lines_before_tests "$file")
    if ((count > lines_max)); then
        finding "$file:$((lines_max + 1))" "$count lines without tests, at most $lines_max"
    fi
done < <(files 'core/src/*' 'core/cli/src/*' 'bindings-*/src/*' 'bindings-python/python/*' 'bindings-node/ts/*')

while IFS= read -r -d '' file; do
    bytes=$(wc -c <"$file")
    if ((bytes > bytes_max)); then
        finding "$file:1" "$((bytes)) bytes, at most $bytes_max"
    fi
done < <(files)

lines '(^|[^[:alnum:]_])(TODO|FIXME|XXX)([^[:alnum:]_]|$)|(^|[^[:alnum:]_])(todo|unimplemented)!' \
    'unfinished work belongs in the tracker' \
    '*.rs' '*.py' '*.pyi' '*.ts' '*.mts' '*.cts' '*.c' '*.h'

if ! grep -qE '^#!\[forbid\(unsafe_code\)\]' core/src/lib.rs; then
    finding 'core/src/lib.rs:1' '#![forbid(unsafe_code)] is missing'
fi

lines '^[[:space:]]*#!\[(allow\(|cfg_attr\(.*[^[:alnum:]_]allow\()' \
    'a whole crate is excused from a lint: allow it where it is needed' \
    'lib.rs' '*/lib.rs'

lines '"resolved"[[:space:]]*:[[:space:]]*"[a-z+]+:' \
    'a lock file records a download address: set omit-lockfile-registry-resolved in .npmrc' \
    '*package-lock.json' '*npm-shrinkwrap.json'

# The workspace has the version. What cannot read it there says the same.
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
while read -r file regex; do
    stated=$(grep -nE -m1 -A2 -e "$regex" "$file" || true)
    if [[ $stated != *"$version"* ]]; then
        finding "$file:${stated%%:*}" "states another version than Cargo.toml, $version"
    fi
done <<'PLACES'
Cargo.toml ^quorlock =
bindings-c/include/quorlock.h ^#define QUORLOCK_VERSION
bindings-node/package.json "version":
package-lock.json "bindings-node": \{
CHANGELOG.md ^## \[
PLACES

# Cargo.toml also defines the repository's address.
repository=$(sed -n 's/^repository = "\(.*\)"$/\1/p' Cargo.toml)
for file in bindings-node/package.json bindings-python/pyproject.toml zensical.toml; do
    if ! grep -qF "$repository" "$file"; then
        finding "$file:1" "does not link to $repository: change the address with scripts/release/set_version.py"
    fi
done

# A package can include only files in its directory, and Git on Windows does not check out symbolic links.
for file in {core,core/cli,bindings-python}/LICENSE-{APACHE,MIT}; do
    if ! cmp -s "$file" "${file##*/}"; then
        finding "$file:1" "must be a copy of ${file##*/} in the repository's root"
    fi
done

lines '\]\([^):#][^):]*\)' 'registries display this page, so its links must be absolute' \
    core/README.md core/cli/README.md bindings-{c,node,python}/README.md

if ((found > 0)); then
    printf '%d finding(s) against the house rules\n' "$found" >&2
    exit 1
fi
echo 'house rules: no finding'
