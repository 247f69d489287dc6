"""Checks the values and functions that an application passes, and builds lock names from them."""
