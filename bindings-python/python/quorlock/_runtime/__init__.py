"""Connects the engine to threads, event loops, forks and interpreter exit."""
