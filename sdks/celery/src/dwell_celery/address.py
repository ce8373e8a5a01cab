"""Parsing of broker URLs and transport options."""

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
"""The `dwell.connect` arguments that are accepted in Celery's `broker_transport_options`."""


@dataclass(frozen=True)
class Address:
    """Arguments for `dwell.connect`. Connections with equal addresses share a client."""

    servers: tuple[str, ...]
    options: tuple[tuple[str, Any], ...] = field(repr=False)


def parse_address(connection: Any) -> Address:
    """Parses the URL and transport options of a kombu connection.

    The format is `dwell://user:password@host:port,host:port/namespace`. Any part that is omitted is read from the
    corresponding `DWELL_*` environment variable. Use `dwells://` to enable TLS.
    """
    scheme, separator, rest = (connection.hostname or "").rpartition("://")
    authority, _, path = rest.partition("/")
    login, _, hosts = authority.rpartition("@")
    user, _, password = (unquote(part) for part in login.partition(":"))
    if not separator:
        # Kombu has already parsed the URL. This happens when it fails over to the next URL in a list.
        scheme, user, password = connection.transport_cls, connection.userid, connection.password
        path = connection.virtual_host or ""
        hosts = f"{hosts}:{connection.port}" if hosts and connection.port else hosts
    transport_options = connection.transport_options or {}
    options = {name: transport_options[name] for name in _CONNECT_OPTIONS if name in transport_options}
    # As in RabbitMQ URLs, the paths `/`, `//` and `/%2f` select the default namespace.
    if namespace := unquote(path.partition("?")[0]).strip("/"):
        options["namespace"] = namespace
    if user:
        options |= {"user": user, "password": password}
    prefix = "https://" if connection.ssl or scheme == "dwells" else ""
    # Kombu calls `urlparse`, which accepts brackets only around a single host. In a list, they are percent-encoded.
    servers = tuple(prefix + _with_port(unquote(host)) for host in hosts.split(",") if host)
    return Address(servers, tuple(sorted(options.items())))


def redact_password(url: str, mask: str) -> str:
    """Returns `url` with its password replaced by `mask`."""
    scheme, separator, rest = url.rpartition("://")
    login, at, hosts = rest.rpartition("@")
    user, colon, _ = login.partition(":")
    return f"{scheme}{separator}{user}{colon}{mask if colon else ''}{at}{hosts}"


def _with_port(host: str) -> str:
    has_port = host.rpartition("]")[2].count(":") == 1
    return host if has_port else f"{host}:{DEFAULT_PORT}"
