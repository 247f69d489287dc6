"""Decides whether a job's work is done, from its exception."""
