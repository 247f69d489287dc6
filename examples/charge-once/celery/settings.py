"""Reads the settings from the environment."""

import os
import sys


def setting(name: str, default: str | None = None) -> str:
    """Returns an environment variable. Exits if the variable is empty and has no default."""
    value = os.environ.get(name, "").strip() or default
    if value is None:
        sys.exit(f"Set the environment variable {name}. README.md lists the settings.")
    return value


DATABASE_URL = setting("DATABASE_URL")
REDIS_URL = setting("REDIS_URL")
BROKER_URL = setting("BROKER_URL", REDIS_URL)
STRIPE_API_KEY = setting("STRIPE_API_KEY", "")
# Without a key, the provider is the local stand-in.
STRIPE_API_URL = setting(
    "STRIPE_API_URL", "https://api.stripe.com" if STRIPE_API_KEY else "http://127.0.0.1:12111"
)
