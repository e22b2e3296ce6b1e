"""Chooses a forward proxy. The entries of no_proxy mean the same as for the Go client and the command line."""

from __future__ import annotations

import contextlib
import ipaddress
from urllib.parse import SplitResult, urlsplit

from .._settings import is_loopback


def proxy_for(url: str) -> str | None:
    if is_loopback(url):
        return None
    import urllib.request  # It takes long to import.

    parts, proxies = urlsplit(url), urllib.request.getproxies()
    proxy = proxies.get(parts.scheme)
    if not proxy or urllib.request.proxy_bypass(parts.netloc):  # That also knows the system's settings.
        return None
    if any(_exempts(entry.strip(), parts.hostname or "", port_of(parts)) for entry in proxies.get("no", "").split(",")):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def port_of(url: SplitResult) -> int:
    return url.port or (443 if url.scheme == "https" else 80)


def _exempts(entry: str, host: str, port: int) -> bool:
    """An entry is *, a CIDR range, or an address or domain with an optional port."""
    if entry == "*" or _in_network(host, entry):
        return True
    name = entry.lower().removesuffix(f":{port}")
    if name.startswith((".", "*.")):
        return host.endswith(name.removeprefix("*"))
    return bool(name) and (f".{host}".endswith(f".{name}") or _in_network(host, name.strip("[]")))


def _in_network(host: str, network: str) -> bool:
    with contextlib.suppress(ValueError):
        return ipaddress.ip_address(host) in ipaddress.ip_network(network, strict=False)
    return False
