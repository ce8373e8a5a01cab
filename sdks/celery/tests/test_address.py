from __future__ import annotations

import pytest
from kombu import Connection

from dwell_celery.address import address_of, without_password


@pytest.mark.parametrize(
    ("url", "servers"),
    [
        ("dwell://", ()),
        ("dwell://host", ("host:7600",)),
        ("dwell://host:1/", ("host:1",)),
        ("dwell://a,b:1,[::1],[::1]:2", ("a:7600", "b:1", "[::1]:7600", "[::1]:2")),
        ("dwells://host", ("https://host:7600",)),
    ],
)
def test_a_url_names_one_server_or_more(url: str, servers: tuple[str, ...]) -> None:
    assert address_of(Connection(url)).servers == servers


@pytest.mark.parametrize(
    ("path", "namespace"),
    [("", None), ("/", None), ("//", None), ("/%2f", None), ("/shop", "shop"), ("/shop/", "shop")],
)
def test_the_path_of_a_url_is_its_namespace(path: str, namespace: str | None) -> None:
    connection = Connection([f"dwell://a:1{path}", f"dwell://b:2{path}"])
    assert dict(address_of(connection).options).get("namespace") == namespace
    connection.switch(f"dwell://b:2{path}")
    assert dict(address_of(connection).options).get("namespace") == namespace


def test_a_login_is_taken_from_the_url_and_not_shown() -> None:
    url = "dwell://ada:p%40ss@host"
    address = address_of(Connection(url))
    assert dict(address.options) == {"user": "ada", "password": "p@ss"}
    assert "p@ss" not in repr(address)
    assert without_password(url, "**") == Connection(url).as_uri() == "dwell://ada:**@host"


def test_the_next_url_of_a_list_means_the_same_as_the_first() -> None:
    connection = Connection(["dwell://a:1", "dwells://ada:secret@b:2"])
    connection.switch("dwells://ada:secret@b:2")
    assert address_of(connection) == address_of(Connection("dwells://ada:secret@b:2"))
