"""Translates the `ssl_*` arguments of redis-py and valkey-py into the engine's TLS options."""

import os
import re
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorlock._redis_py.arguments import unsupported

__all__: list[str] = []

# OpenSSL trusts only the files of a CA directory that are named after their subject's hash.
_HASHED_NAME = re.compile(r"[0-9a-f]{8}\.\d+")
_FILE_BYTES_MAX = 4 << 20


@dataclass(frozen=True)
class Tls:
    """The TLS settings of a connection. Each field is named after its argument, without `ssl_`."""

    cert_reqs: bool
    check_hostname: bool
    ca_certs: str | None
    ca_path: str | None
    ca_data: str | None
    certfile: str | None
    keyfile: str | None

    def options(self) -> dict[str, Any]:
        """Returns the options for a Quorlock client. Reads the CA files if there are several."""
        options: dict[str, Any] = {"tls_verify": self.cert_reqs}
        if self.certfile or self.keyfile:
            options |= {"tls_cert_file": self.certfile, "tls_key_file": self.keyfile or self.certfile}
        if not self.cert_reqs:
            return options
        if not self.ca_path and not self.ca_data:
            return {**options, "tls_ca_file": self.ca_certs}
        bundles = [self.ca_data] if self.ca_data else []
        if self.ca_certs:
            bundles.append(_read("ssl_ca_certs", Path(self.ca_certs)))
        if self.ca_path:
            bundles += [_read("ssl_ca_path", file) for file in _hashed_files(self.ca_path)]
        return {**options, "tls_ca_pem": "\n".join(bundles) or None}


def tls_of(given: Mapping[str, Any], prefix: str = "") -> Tls | None:
    """Returns the TLS settings among the arguments `given`, or `None` without TLS. No I/O."""
    if not given["ssl"]:
        return None
    minimum = int(given.get("ssl_min_version") or 0)
    if minimum > ssl.TLSVersion.TLSv1_2 or minimum == ssl.TLSVersion.MAXIMUM_SUPPORTED:
        raise unsupported(
            f"{prefix}ssl_min_version",
            "Quorlock always allows TLS 1.2, so it cannot enforce a higher minimum",
        )
    # Python sets this flag by default. The engine has no such mode, so there is nothing to remove.
    if any(flag != ssl.VERIFY_X509_STRICT for flag in given.get("ssl_exclude_verify_flags") or ()):
        why = "Quorlock cannot apply OpenSSL's verification flags"
        raise unsupported(f"{prefix}ssl_exclude_verify_flags", why)
    verifies = given["ssl_cert_reqs"] not in (None, "none", ssl.CERT_NONE)
    data = given.get("ssl_ca_data") or None
    if data is not None and not isinstance(data, str):
        data = ssl.DER_cert_to_PEM_cert(bytes(data))
    return Tls(
        cert_reqs=verifies,
        check_hostname=verifies and bool(given["ssl_check_hostname"]),
        ca_certs=_path(given.get("ssl_ca_certs")),
        ca_path=_path(given.get("ssl_ca_path")),
        ca_data=data,
        certfile=_path(given.get("ssl_certfile")),
        keyfile=_path(given.get("ssl_keyfile")),
    )


def _path(value: Any) -> str | None:
    return os.fsdecode(value) if value else None


def _hashed_files(directories: str) -> list[Path]:
    try:
        files = [file for path in directories.split(os.pathsep) for file in Path(path).iterdir()]
    except OSError as error:
        raise unsupported("ssl_ca_path", f"cannot read the directory ({error.strerror})") from None
    return sorted(file for file in files if _HASHED_NAME.fullmatch(file.name) and file.is_file())


def _read(setting: str, file: Path) -> str:
    try:
        with file.open("rb") as opened:
            content = opened.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise unsupported(setting, f"cannot read a CA file ({error.strerror})") from None
    if len(content) > _FILE_BYTES_MAX:
        raise unsupported(setting, "a CA file is larger than 4 MiB")
    return content.decode(errors="replace")
