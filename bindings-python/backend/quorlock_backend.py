"""maturin's build backend. It uses an installed Rust if rustup cannot provide the pinned version."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from maturin import *  # noqa: F403 - pip calls maturin's hooks through this module.

_ROOT = Path(__file__).resolve().parents[2]
_SELECT_RUST = _ROOT / "scripts/select-rust.sh"


def _select_rust() -> None:
    # A source distribution pins no toolchain, and has no script.
    if not (_ROOT / "bindings-python/backend").is_dir() or not _SELECT_RUST.exists():
        return
    if os.name == "posix" and shutil.which("bash"):
        selected = subprocess.check_output(["bash", _SELECT_RUST], text=True).strip()
        if selected:
            os.environ["RUSTUP_TOOLCHAIN"] = selected
    if shutil.which("cargo") and subprocess.run(["cargo", "--version"], check=False).returncode:
        sys.exit(
            "Building quorlock requires Rust, but cargo failed with the error above. Run `rustup "
            "update stable`, and install again with RUSTUP_TOOLCHAIN=stable in the environment."
        )


os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"
_select_rust()
