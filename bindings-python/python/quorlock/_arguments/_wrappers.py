"""Reads from a decorator's source code whether it inserts positional arguments.

Signatures cannot show this. `wrapper(self, *args)` looks the same whether it calls
`function(self, *args)` or `function(self, session, *args)`.
"""

import ast
import contextlib
import functools
import inspect
import linecache
import tokenize
from collections.abc import Callable
from types import CodeType, FunctionType, MethodType

__all__: list[str] = []


def inserted_by(wrapper: object) -> int | None:
    """Returns how many positional arguments `wrapper` adds before it passes on its `*args`.

    The result is negative if the wrapper drops arguments, and `None` if its source does not show it.
    """
    function = wrapper.__func__ if type(wrapper) is MethodType else wrapper
    if type(function) is not FunctionType or "__wrapped__" not in vars(function):
        return None
    # Celery's wrapper for `pydantic=True` converts arguments, but keeps their positions.
    if function.__globals__.get("__name__") == "celery.app.base":
        return 0
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        # A cell is empty until its variable is assigned.
        with contextlib.suppress(ValueError):
            if cell.cell_contents is vars(function)["__wrapped__"]:
                return _inserted_in(function.__code__, name)
    return None


def _count_inserted(code: CodeType, callee: str) -> int | None:
    """Returns the number of arguments that every call of `callee` in `code` inserts, or else `None`."""
    definition = _definition_of(code)
    if definition is None or (rest := definition.args.vararg) is None:
        return None
    counts: set[int | None] = set()
    for node in ast.walk(definition):
        match node:
            case ast.Call(func=ast.Name(id=name)) if name == callee:
                counts.add(_added_before(rest.arg, node.args))
            case ast.Call(args=[ast.Name(id=name), *passed]) if name == callee:
                # As in `context.run(function, *args)`. Any further argument may belong to `run`.
                if _added_before(rest.arg, passed) == code.co_argcount:
                    counts.add(code.co_argcount)
            case ast.Name(id=name, ctx=ast.Store()) | ast.arg(arg=name) if name == rest.arg:
                if node is not rest:
                    # The name no longer refers to the caller's arguments.
                    return None
            case _:
                pass
    count = counts.pop() if len(counts) == 1 else None
    return None if count is None else count - code.co_argcount


_inserted_in: Callable[[CodeType, str], int | None] = functools.lru_cache(maxsize=256)(_count_inserted)


def _added_before(rest: str, arguments: list[ast.expr]) -> int | None:
    """Returns how many positions a call moves the items of the tuple `rest`, or `None` if unknown."""
    for position, argument in enumerate(arguments):
        if isinstance(argument, ast.Starred):
            text = ast.unparse(argument.value)
            return {rest: position, f"{rest}[1:]": position - 1}.get(text)
    return None


def _definition_of(code: CodeType) -> ast.FunctionDef | ast.AsyncFunctionDef | None:
    lines = linecache.getlines(code.co_filename)[code.co_firstlineno - 1 :]
    with contextlib.suppress(SyntaxError, ValueError, tokenize.TokenError):
        # A function with a closure is indented, so it parses only inside a block.
        for node in ast.walk(ast.parse("".join(["if True:\n", *inspect.getblock(lines)]))):
            if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
                return node if node.name == code.co_name else None
    return None
