"""Prepares and records the firings of `Schedule` and `AsyncSchedule`."""
