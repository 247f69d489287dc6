"""Formats the stored results for the manual and the README. tables.py writes them into the pages."""
