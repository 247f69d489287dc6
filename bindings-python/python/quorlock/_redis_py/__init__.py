"""Translates the settings of redis-py and valkey-py clients, for `from_redis` and the drop-in locks."""
