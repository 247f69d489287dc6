"""Adapts to the interpreter, the operating system and greenlet libraries."""
