"""Decides whether a job's work is done, from its `done` IDs and its exception."""
