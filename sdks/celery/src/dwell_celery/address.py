"""Which cluster a URL names, and how it is reached."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote

DEFAULT_PORT = 7600

_CONNECT_OPTIONS = (
    "namespace",
    "user",
    "password",
    "token_file",
    "tls_ca",
    "tls_certificate",
    "tls_key",
    "login_without_tls",
    "follow_leader",
    "timeout",
)
"""Those of `dwell.connect` that may stand among Celery's `broker_transport_options`."""


@dataclass(frozen=True)
class Address:
    """Arguments for `dwell.connect`. Two that are equal share a client."""

    servers: tuple[str, ...]
    options: tuple[tuple[str, Any], ...] = field(repr=False)


def address_of(connection: Any) -> Address:
    """Of a connection of kombu: `dwell://user:password@host:port,host:port/namespace`, all of which may be left out. Then the
    `DWELL_*` variables count. `dwells://` asks for TLS."""
    scheme, separator, rest = (connection.hostname or "").rpartition("://")
    authority, _, path = rest.partition("/")
    login, _, hosts = authority.rpartition("@")
    user, _, password = (unquote(part) for part in login.partition(":"))
    if not separator:
        # Kombu takes URLs apart itself when it goes to the next one of a list.
        scheme, user, password = connection.transport_cls, connection.userid, connection.password
        path = connection.virtual_host or ""
        hosts = f"{hosts}:{connection.port}" if hosts and connection.port else hosts
    transport_options = connection.transport_options or {}
    options = {name: transport_options[name] for name in _CONNECT_OPTIONS if name in transport_options}
    # As with RabbitMQ's URLs, `/`, `//` and `/%2f` name none.
    if namespace := unquote(path.partition("?")[0]).strip("/"):
        options["namespace"] = namespace
    if user:
        options |= {"user": user, "password": password}
    prefix = "https://" if connection.ssl or scheme == "dwells" else ""
    servers = tuple(prefix + _with_port(host) for host in hosts.split(",") if host)
    return Address(servers, tuple(sorted(options.items())))


def without_password(url: str, mask: str) -> str:
    """For logs."""
    scheme, separator, rest = url.rpartition("://")
    login, at, hosts = rest.rpartition("@")
    user, colon, _ = login.partition(":")
    return f"{scheme}{separator}{user}{colon}{mask if colon else ''}{at}{hosts}"


def _with_port(host: str) -> str:
    has_port = host.rpartition("]")[2].count(":") == 1
    return host if has_port else f"{host}:{DEFAULT_PORT}"
