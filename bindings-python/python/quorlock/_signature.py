"""Reads the signature of a user's function without evaluating its annotations.

Python 3.14 evaluates annotations on first access, which `inspect.signature` triggers. That raises
``NameError`` if an annotation names a class that is not defined yet, or only under ``TYPE_CHECKING``.
"""

from __future__ import annotations

import inspect
import sys
from typing import Any

__all__: list[str] = []

if sys.version_info >= (3, 14):
    from annotationlib import Format

    def signature_of(function: Any, *, follow_wrapped: bool = True) -> inspect.Signature:
        """Returns the signature of ``function``. Do not rely on the annotations in it."""
        try:
            return inspect.signature(
                function, follow_wrapped=follow_wrapped, annotation_format=Format.STRING
            )
        except Exception:
            # A few annotations have no string form, such as one that contains an f-string.
            return inspect.signature(
                function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
            )

else:

    def signature_of(function: Any, *, follow_wrapped: bool = True) -> inspect.Signature:
        """Returns the signature of ``function``. Do not rely on the annotations in it."""
        return inspect.signature(function, follow_wrapped=follow_wrapped)
