"""Keeps a lock for the generators, iterators and futures that a locked function returns."""
