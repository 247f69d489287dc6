#!/usr/bin/env bash
# Runs mypy on every Python file outside a `tests` directory, unless Git ignores the file.
# Each directory is checked separately, because scripts import their siblings and module names repeat.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
root=$PWD

# Files that predate this check and fail it. Do not add files.
exceptions=(
    examples/payments/demo/{__main__,cluster,generate,journal,orders,process,report,run,settlements,store,timeline}.py
    examples/payments/python/worker.py
)

# With --no-index, this also works in a source archive.
sources=$(git grep --no-index --exclude-standard -l '' -- '*.py' '*.pyi' ':!tests/' ':!*/tests/*' ':!examples/*/test_*.py' \
    "${exceptions[@]/#/:!}")
declare -A groups
while IFS= read -r file; do
    directory=$(dirname "$root/$file")
    while [[ -f $directory/__init__.py ]]; do directory=${directory%/*}; done
    groups[$directory]+=$root/$file$'\n'
done <<<"$sources"

# The settings are in this directory's pyproject.toml.
cd bindings-python
status=0
for directory in "${!groups[@]}"; do
    mapfile -t arguments < <(printf %s "${groups[$directory]}")
    # Celery's decorators have no types, and the web examples take theirs from the user's own modules.
    case ${directory#"$root/examples/"} in
    charge-once/celery | testing | web) arguments+=(--allow-untyped-decorators) ;;
    esac
    MYPYPATH=$directory "$root/.venv/bin/mypy" --cache-dir "$root/target/mypy-sources" \
        --follow-imports=silent "${arguments[@]}" || status=1
done
exit "$status"
