"""Where a client connects and how it authenticates. Settings can be pickled, which is how a worker's lease process gets them."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import re
import ssl
from collections.abc import Sequence
from typing import TypedDict
from urllib.parse import urlsplit

from ._wire import Duration, seconds

_MAX_TOKEN_FILE_BYTES = 64 << 10


class ClientOptions(TypedDict, total=False):
    """All but timeout and spread default to the environment variables of the command line: CARILLON_TOKEN, CARILLON_TLS_CA and so on."""

    token: str | None
    token_file: str | os.PathLike[str] | None
    """A file with the token, which is read again for every request."""
    tls_ca: str | os.PathLike[str] | None
    """A PEM file with the authorities that verify the server, instead of the system's."""
    tls_client_cert: str | os.PathLike[str] | None
    tls_client_key: str | os.PathLike[str] | None
    allow_plaintext_token: bool
    """Send the token without TLS even to addresses other than loopback."""
    timeout: Duration
    """The time limit of a call, including its retries. Default: 30 seconds."""
    spread: bool
    """Spread calls over the nodes that lead shards when none leads most, instead of preferring the first address. Default: True."""


class Settings:
    """Validated client options."""

    def __init__(self, addresses: str | Sequence[str] | None, options: ClientOptions) -> None:
        for name in options.keys() - ClientOptions.__annotations__.keys():
            raise TypeError(f"unknown option {name!r}; the options are {', '.join(ClientOptions.__annotations__)}")
        self.timeout = seconds("timeout", options.get("timeout", 30))
        if self.timeout == 0:
            raise ValueError("timeout must be positive")
        self.spread = options.get("spread", True)
        if not isinstance(self.spread, bool):
            raise TypeError(f"spread must be True or False, not {self.spread!r}")
        self._ca = _path(options.get("tls_ca", _environment("tls_ca")))
        self._cert = _path(options.get("tls_client_cert", _environment("tls_client_cert")))
        self._key = _path(options.get("tls_client_key", _environment("tls_client_key")))
        if self._key and not self._cert:
            raise ValueError("tls_client_key needs tls_client_cert")
        if addresses is None:
            addresses = _environment("addr") or "127.0.0.1:7070"
        scheme = "https" if self._ca or self._cert else "http"
        self.urls = [_url(address, scheme) for address in (addresses.split(",") if isinstance(addresses, str) else addresses)]
        if not self.urls:
            raise ValueError("addresses is empty")
        if scheme == "https":
            self.tls_context()

        if not options.keys() & {"token", "token_file"}:
            options = {**options, "token": _environment("token"), "token_file": _environment("token_file")}
        token, self._token_file = options.get("token"), _path(options.get("token_file"))
        if token is not None and self._token_file:
            raise ValueError("token and token_file cannot be combined")
        self._token = _read_token(self._token_file) if self._token_file else None if token is None else _parse_token(token)
        if self._token and not options.get("allow_plaintext_token", _environment("allow_plaintext_token") in ("1", "true")):
            for url in self.urls:
                if url.startswith("http:") and not is_loopback(url):
                    raise ValueError(f"a token would be sent without TLS to {url}; use https, or set allow_plaintext_token")

    def token(self) -> str | None:
        """Returns the current token. While its file is missing or invalid, as it may be during a rotation, that is the last one."""
        if self._token_file and os.path.isfile(self._token_file):
            with contextlib.suppress(ValueError):
                self._token = _read_token(self._token_file)
        return self._token

    def tls_context(self) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(cafile=self._ca)
        except OSError as error:
            raise ValueError(f"cannot load tls_ca {self._ca}: {error}") from None
        self.load_certificate(context)
        return context

    def load_certificate(self, context: ssl.SSLContext) -> None:
        """Reads the client certificate, if there is one, for new connections."""
        if self._cert:
            try:
                context.load_cert_chain(self._cert, self._key)
            except OSError as error:
                raise ValueError(f"cannot load tls_client_cert {self._cert} and its key: {error}") from None


def is_loopback(url: str) -> bool:
    host = urlsplit(url).hostname or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _environment(name: str) -> str | None:
    return os.environ.get("CARILLON_" + name.upper()) or None


def _path(path: str | os.PathLike[str] | None) -> str | None:
    return None if path is None else os.path.abspath(path)


def _url(address: str, scheme: str) -> str:
    address = address.strip()
    if "@" in address:
        raise ValueError("an address cannot have a user name or password; use token")
    url = address if "://" in address else f"{scheme}://{address}"
    try:
        parts = urlsplit(url)
        if parts.scheme in ("http", "https") and parts.hostname and parts.port != 0 and not re.search(r"[\s?#]", url):
            return parts.geturl().rstrip("/")
    except ValueError:
        pass
    raise ValueError(f"the address {address!r} must be host:port, or an http or https URL")


def _read_token(path: str) -> str:
    if os.path.basename(path).startswith(("crl_", "eyJ")) and not os.path.exists(path):
        raise ValueError("token_file looks like a token; give the name of a file that holds the token")
    try:
        with open(path, "rb") as file:
            content = file.read(_MAX_TOKEN_FILE_BYTES + 1)
        if len(content) > _MAX_TOKEN_FILE_BYTES:
            raise ValueError("it exceeds 64 KiB")
        return _parse_token(content.decode("utf-8-sig", errors="replace"))
    except (OSError, ValueError) as error:
        raise ValueError(f"cannot read token_file {path}: {error}") from None


def _parse_token(text: str) -> str:
    if not (token := text.strip()):
        raise ValueError("the token is empty")
    if not re.fullmatch(r"[!#-~]+", token):
        raise ValueError('the token contains spaces, quotes, line breaks or non-ASCII characters; give only the token, without "Bearer"')
    return token
