"""The rules that all queue adapters share. No module in this package imports a queue."""
