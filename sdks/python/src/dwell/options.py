"""Connection options, taken from arguments or the `DWELL_*` environment variables."""

import base64
import contextlib
import os
import re
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from ipaddress import ip_address
from pathlib import Path

from dwell.errors import InvalidArgument
from dwell.times import Duration, seconds

Login = Callable[[], str]
"""A function that returns the value of the `authorization` header."""

DEFAULT_NAMESPACE = "default"


@dataclass(frozen=True, repr=False)
class Tls:
    """The trusted CA certificates and the client's key and certificate, in PEM format."""

    authorities: bytes | None
    key: bytes | None
    certificate: bytes | None


@dataclass(frozen=True)
class Options:
    """The resolved connection options of a client."""

    servers: tuple[str, ...]
    """The seed addresses, as `host:port`."""
    namespace: str
    timeout_s: float
    """The total time allowed for a call, including retries."""
    follow_leader: bool
    login: Login | None = field(repr=False)
    tls: Tls | None
    login_loopback_only: bool
    """Whether credentials may be sent only to loopback addresses. This restriction never applies with TLS."""

    def accepts(self, address: str) -> bool:
        """Returns whether credentials may be sent to `address`."""
        return not self.login_loopback_only or _is_loopback(address)


def options(
    servers: tuple[str, ...],
    *,
    namespace: str | None,
    user: str | None,
    password: str | None,
    token_file: str | os.PathLike[str] | None,
    tls_ca: str | os.PathLike[str] | None,
    tls_certificate: str | os.PathLike[str] | None,
    tls_key: str | os.PathLike[str] | None,
    login_without_tls: bool | None,
    follow_leader: bool,
    timeout: Duration,
) -> Options:
    """Resolves the arguments of `connect`, reading omitted ones from the environment.

    Raises `InvalidArgument` if an option is missing or invalid, and `OSError` if a file cannot be read.
    """
    environment = os.environ
    named = (",".join(servers) or environment.get("DWELL_SERVER", "127.0.0.1:7600")).split(",")
    ca = tls_ca or environment.get("DWELL_TLS_CA")
    certificate = tls_certificate or environment.get("DWELL_TLS_CERTIFICATE")
    key = tls_key or environment.get("DWELL_TLS_KEY")
    if bool(certificate) != bool(key):
        raise InvalidArgument("`tls_certificate` and `tls_key` must be set together")
    is_secure = bool(ca or certificate) or any(server.startswith("https://") for server in named)
    addresses = tuple(_address(server) for server in named)
    if not (user or token_file):
        user, token_file = environment.get("DWELL_USER"), environment.get("DWELL_TOKEN_FILE")
    login = _login(user, password, token_file)
    if login_without_tls is None:
        login_without_tls = environment.get("DWELL_LOGIN_WITHOUT_TLS", "").lower() in ("1", "true", "yes")
    made = Options(
        servers=addresses,
        namespace=_namespace(namespace or environment.get("DWELL_NAMESPACE") or DEFAULT_NAMESPACE),
        timeout_s=seconds(timeout, "timeout"),
        follow_leader=follow_leader,
        login=login,
        tls=_tls(ca, certificate, key, is_secure),
        login_loopback_only=login is not None and not is_secure and not login_without_tls,
    )
    for address in addresses:
        if not made.accepts(address):
            raise InvalidArgument(
                f"refusing to send credentials to {address} in plain text; "
                "enable TLS with `tls_ca`, or set `login_without_tls=True`"
            )
    return made


def _address(server: str) -> str:
    address = server.strip().removeprefix("http://").removeprefix("https://").rstrip("/")
    host, separator, port = address.rpartition(":")
    if not host or not separator or not port.isdigit():
        raise InvalidArgument(f"invalid server address {server!r}: expected host:port, such as 127.0.0.1:7600")
    return address


def _namespace(name: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}", name):
        raise InvalidArgument(
            "`namespace` must be 1 to 63 letters, digits, '-', '_' or '.', starting with a letter or digit "
            f"(got {name!r})"
        )
    return name


def _is_loopback(address: str) -> bool:
    host = address.rpartition(":")[0].strip("[]")
    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False


def _login(user: str | None, password: str | None, token_file: str | os.PathLike[str] | None) -> Login | None:
    if user and token_file:
        raise InvalidArgument("`user` and `token_file` cannot be used together")
    if token_file:
        return _TokenFile(Path(token_file))
    if not user:
        return None
    if password is None:
        password = os.environ.get("DWELL_PASSWORD")
    if password is None and (file := os.environ.get("DWELL_PASSWORD_FILE")):
        password = Path(file).read_text().partition("\n")[0].rstrip("\r")
    if password is None:
        raise InvalidArgument(f"no password for user {user}; set `password`, DWELL_PASSWORD or DWELL_PASSWORD_FILE")
    basic = "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()
    return lambda: basic


class _TokenFile:
    """A token source that rereads the token file on every RPC to pick up renewed tokens.

    Reading the file is cheap compared to the RPC.
    """

    def __init__(self, file: Path) -> None:
        self._file = file.absolute()
        self._token = self._read()

    def _read(self) -> str:
        return self._file.read_bytes().decode().strip()

    def __call__(self) -> str:
        # The token file may be briefly empty or missing while the token is being renewed.
        with contextlib.suppress(FileNotFoundError):
            self._token = self._read() or self._token
        return f"Bearer {self._token}"


def _tls(
    ca: str | os.PathLike[str] | None,
    certificate: str | os.PathLike[str] | None,
    key: str | os.PathLike[str] | None,
    is_secure: bool,
) -> Tls | None:
    if not is_secure:
        return None
    # Prefer the system's CA certificates to the ones bundled with grpcio.
    authorities = ca or ssl.get_default_verify_paths().cafile
    return Tls(
        authorities=Path(authorities).read_bytes() if authorities else None,
        key=Path(key).read_bytes() if key else None,
        certificate=Path(certificate).read_bytes() if certificate else None,
    )
