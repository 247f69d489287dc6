"""Publishes many jobs in one call. The engine acquires their locks, and this package sends them."""
