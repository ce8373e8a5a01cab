import pytest
from kombu import Connection

from dwell_celery.address import parse_address, redact_password


@pytest.mark.parametrize(
    ("url", "servers"),
    [
        ("dwell://", ()),
        ("dwell://host", ("host:7600",)),
        ("dwell://host:1/", ("host:1",)),
        ("dwell://[::1]:2", ("[::1]:2",)),
        ("dwell://a,b:1,%5B::1%5D,%5B::1%5D:2", ("a:7600", "b:1", "[::1]:7600", "[::1]:2")),
        ("dwells://host", ("https://host:7600",)),
    ],
)
def test_url_accepts_multiple_servers(url: str, servers: tuple[str, ...]) -> None:
    assert parse_address(Connection(url)).servers == servers


@pytest.mark.parametrize(
    ("path", "namespace"),
    [("", None), ("/", None), ("//", None), ("/%2f", None), ("/shop", "shop"), ("/shop/", "shop")],
)
def test_url_path_selects_namespace(path: str, namespace: str | None) -> None:
    connection = Connection([f"dwell://a:1{path}", f"dwell://b:2{path}"])
    assert dict(parse_address(connection).options).get("namespace") == namespace
    connection.switch(f"dwell://b:2{path}")
    assert dict(parse_address(connection).options).get("namespace") == namespace


def test_url_credentials_are_used_and_redacted() -> None:
    url = "dwell://ada:p%40ss@host"
    address = parse_address(Connection(url))
    assert dict(address.options) == {"user": "ada", "password": "p@ss"}
    assert "p@ss" not in repr(address)
    assert redact_password(url, "**") == Connection(url).as_uri() == "dwell://ada:**@host"


def test_failover_url_parses_like_the_first() -> None:
    connection = Connection(["dwell://a:1", "dwells://ada:secret@b:2"])
    connection.switch("dwells://ada:secret@b:2")
    assert parse_address(connection) == parse_address(Connection("dwells://ada:secret@b:2"))
