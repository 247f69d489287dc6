"""Drop-in replacements for the locks of redis-py and valkey-py."""
