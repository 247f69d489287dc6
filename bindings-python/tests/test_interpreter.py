"""Other interpreters in one process, as mod_wsgi makes them: refused by name."""

from __future__ import annotations

from scripts import run


def test_another_interpreter_is_refused() -> None:
    script = """
import sys
from quorlock._environment._interpreter import _interpreters
other = _interpreters.create()
_interpreters.run_string(other, f'''
import sys
sys.path[:] = {sys.path}
try:
    import quorlock
except ImportError as error:
    print(error, "quorlock._quorlock" in sys.modules, flush=True)
''')
_interpreters.destroy(other)
"""
    code, out, err = run(script)
    assert (code, err) == (0, "")
    assert "WSGIApplicationGroup %{GLOBAL}" in out
    assert out.endswith("False\n")
