"""Translates Django's settings to the environment of `carillon outbox run`. Unlike arguments, it is hidden from other users."""

from __future__ import annotations

import os
from typing import Any
from urllib.parse import quote, urlencode

from django.core.exceptions import ImproperlyConfigured

from .._settings import Settings

_NOT_LIBPQ = {"pool", "isolation_level", "server_side_binding", "cursor_factory", "prepare_threshold", "context", "client_encoding"}
_MYSQL_TLS = {"DISABLED": "false", "PREFERRED": "preferred", "REQUIRED": "skip-verify", "VERIFY_CA": "true", "VERIFY_IDENTITY": "true"}


def client_environment(client: Settings) -> dict[str, str]:
    """Returns this process's environment with a client's addresses and credentials."""
    values = {
        "ADDR": ",".join(client.urls),
        "TOKEN": None if client._token_file else client._token,
        "TOKEN_FILE": client._token_file,
        "TLS_CA": client._ca,
        "TLS_CLIENT_CERT": client._cert,
        "TLS_CLIENT_KEY": client._key,
        "SPREAD": os.environ.get("CARILLON_SPREAD") if client.spread else "false",
        "ALLOW_PLAINTEXT_TOKEN": "true" if client._token else None,  # The client has refused these addresses unless it is allowed.
    }
    merged = {**os.environ, **{f"CARILLON_{name}": value for name, value in values.items()}}
    return {name: value for name, value in merged.items() if value is not None}


def database_url(vendor: str, settings: dict[str, Any]) -> str:
    options, host, port = dict(settings["OPTIONS"]), settings["HOST"], settings["PORT"]
    name = str(settings["NAME"] or "")
    if vendor == "sqlite":
        if name == ":memory:" or name.startswith("file:"):
            raise _untranslatable("a NAME that is not a path")
        return f"sqlite:{os.path.abspath(name)}"
    user, password = (quote(str(options.pop(key.lower(), settings[key]) or ""), safe="") for key in ("USER", "PASSWORD"))
    login = f"{user}:{password}@" if password else f"{user}@" if user else ""
    path = quote(name, safe="")
    if vendor == "postgresql":  # As a parameter, the host can also be a socket's directory or a list.
        given = {"host": host, "port": port, "role": options.pop("assume_role", None), **options}
        parameters = {key: value for key, value in given.items() if key not in _NOT_LIBPQ and value not in (None, "")}
        return f"postgres://{login}/{path}?{urlencode(parameters, quote_via=quote)}"
    if vendor != "mysql":
        raise _untranslatable(f"the engine {vendor}")
    for option in options.keys() - {"charset", "collation", "connect_timeout", "init_command", "isolation_level", "sql_mode", "ssl_mode"}:
        raise _untranslatable(f"MySQL's option {option}")  # Ignoring it could select another server, or turn TLS off.
    if host.startswith("/"):
        raise _untranslatable("a MySQL socket")
    tls = _MYSQL_TLS.get(options.get("ssl_mode", "PREFERRED"), "true")
    host = f"[{host}]" if ":" in host else host or "localhost"
    return f"mysql://{login}{host}:{port or 3306}/{path}?tls={tls}"


def _untranslatable(setting: str) -> ImproperlyConfigured:
    return ImproperlyConfigured(f"cannot pass {setting} to the relay; run `carillon outbox run` with the database's URL instead")
