"""Reads the settings from the environment."""

import os
import re
import sys

AFTER_SCHEME = r"://(([\w.~!$&*+,;=:-]|%[0-9a-fA-F]{2})*@)?[^@]*"


def setting(name: str, default: str | None = None) -> str:
    """Returns an environment variable. Exits if the variable is empty and has no default."""
    value = os.environ.get(name, "").strip() or default
    if value is None:
        sys.exit(f"Set the environment variable {name}. README.md lists the settings.")
    return value


def url_setting(name: str, schemes: str, default: str | None = None) -> str:
    """Returns a URL. Exits if it is invalid, because a library's error could print the password."""
    value = setting(name, default)
    if not re.fullmatch(f"({schemes}){AFTER_SCHEME}", value):
        sys.exit(f"{name} must be a URL ({schemes}) without quotes, with a percent-encoded password.")
    return value


DATABASE_URL = url_setting("DATABASE_URL", "postgresql|postgres")
REDIS_URL = url_setting("REDIS_URL", "redis|rediss|memory")
BROKER_URL = url_setting("BROKER_URL", "redis|rediss|amqp|amqps|memory", REDIS_URL)
STRIPE_API_KEY = setting("STRIPE_API_KEY", "")
# Without a key, the provider is the local stand-in.
STRIPE_API_URL = setting(
    "STRIPE_API_URL", "https://api.stripe.com" if STRIPE_API_KEY else "http://127.0.0.1:12111"
)
