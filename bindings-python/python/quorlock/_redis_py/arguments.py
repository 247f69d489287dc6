"""Classifies the connection arguments of redis-py and valkey-py, and rejects unsupported ones."""

import functools
from collections.abc import Callable, Mapping
from typing import Any

from quorlock._arguments._signature import signature_of
from quorlock.errors import ConfigError

__all__: list[str] = []

# Translated for the engine's connections, or rejected by value, in `settings` and `tls`.
TRANSLATED = frozenset(
    {
        *("host", "port", "path", "db", "username", "password", "credential_provider"),
        *("socket_timeout", "socket_connect_timeout", "ssl", "ssl_cert_reqs", "ssl_check_hostname"),
        *("ssl_ca_certs", "ssl_ca_data", "ssl_ca_path", "ssl_certfile", "ssl_keyfile"),
        *("ssl_min_version", "ssl_exclude_verify_flags"),
    }
)

# These configure the client's own connections, which the lock still uses. They affect neither which
# server is reached nor how it is authenticated.
CLIENT_ONLY = frozenset(
    {
        *("encoding", "encoding_errors", "encoder_class", "decode_responses", "legacy_responses"),
        *(
            "protocol",
            "parser",
            "parser_class",
            "command_packer",
            "response_callbacks",
            "himport_registry",
        ),
        *("retry", "retry_on_error", "retry_on_timeout", "health_check_interval", "event_dispatcher"),
        *("socket_keepalive", "socket_keepalive_options", "socket_read_size"),
        *("client_name", "lib_name", "lib_version", "driver_info"),
        *("connection_class", "connection_pool", "max_connections", "queue_class", "timeout"),
        *("cache", "cache_config", "cache_enabled", "client_cache", "cache_max_size", "cache_ttl"),
        *("cache_policy", "cache_deny_list", "cache_allow_list"),
        *("maint_notifications_config", "maint_notifications_pool_handler", "maintenance_state"),
        *("maintenance_notification_hash", "oss_cluster_maint_notifications_handler"),
        *("orig_host_address", "orig_socket_timeout", "orig_socket_connect_timeout"),
    }
)

_CUSTOM_HANDSHAKE = "Quorlock cannot run a custom handshake on its connections"
_OCSP = "Quorlock does not support OCSP"

UNSUPPORTED = {
    "redis_connect_func": _CUSTOM_HANDSHAKE,
    "valkey_connect_func": _CUSTOM_HANDSHAKE,
    "socket_type": "Quorlock cannot restrict the address family, except by an IP address as the host",
    "ssl_password": "Quorlock cannot read an encrypted private key",
    "ssl_ciphers": "Quorlock's cipher suites cannot be configured",
    "ssl_include_verify_flags": "Quorlock cannot apply OpenSSL's verification flags",
    "ssl_validate_ocsp": _OCSP,
    "ssl_validate_ocsp_stapled": _OCSP,
    "ssl_ocsp_context": _OCSP,
    "ssl_ocsp_expected_cert": _OCSP,
}

_CONNECTION_CLASSES = {
    "Connection",
    "SSLConnection",
    "UnixDomainSocketConnection",
    "SentinelManagedConnection",
    "SentinelManagedSSLConnection",
}


def unsupported(setting: str, why: str) -> ConfigError:
    """Returns the error for a connection setting that cannot be honoured. It omits the value."""
    message = f"{why}. Change the setting, or use quorlock.Client with the servers' URLs"
    return ConfigError(f"{setting}: {message}", message=message, field="redis", argument=setting)


def checked_arguments(kind: Any, given: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Returns the arguments of the connection class `kind`, including its defaults.

    Raises:
        ConfigError: The class is a custom one, or an argument is unsupported or unknown. The error
            names the argument, after `prefix`.
    """
    library = getattr(kind, "__module__", "").partition(".")[0]
    name = getattr(kind, "__name__", type(kind).__name__)
    if library not in ("redis", "valkey") or name not in _CONNECTION_CLASSES:
        why = f"Quorlock cannot reproduce the connections of the custom class {name}"
        raise unsupported(f"{prefix}connection_class", why)
    defaults = _defaults(kind)
    for argument, value in given.items():
        if argument in TRANSLATED or argument in CLIENT_ONLY:
            continue
        if argument in UNSUPPORTED:
            if value:
                raise unsupported(prefix + argument, UNSUPPORTED[argument])
        # A newer library passes its new arguments even if the user did not set them.
        elif value != defaults.get(argument):
            raise unsupported(prefix + argument, "this version of Quorlock does not know the setting")
    return {**defaults, **given, "ssl": "SSL" in name}


def _read_defaults(kind: type) -> dict[str, Any]:
    """Returns the defaults of the constructors of `kind`. They differ between library versions."""
    return {
        parameter.name: parameter.default
        for base in reversed(kind.__mro__)
        if "__init__" in vars(base)
        for parameter in signature_of(vars(base)["__init__"]).parameters.values()
        if parameter.default is not parameter.empty
    }


_defaults: Callable[[type], dict[str, Any]] = functools.cache(_read_defaults)
