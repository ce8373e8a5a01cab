import os
import re
from pathlib import Path

import pytest

import dwell
from dwell.testing import DevServer

_TIMEOUTS_S = (1.5, 5, 30)
"""Increasing timeouts to try. On a busy host, a short timeout may expire before the client sees the expected error."""


@pytest.fixture
def environment(monkeypatch: pytest.MonkeyPatch) -> pytest.MonkeyPatch:
    for name in ("SERVER", "USER", "PASSWORD", "PASSWORD_FILE", "TOKEN_FILE", "TLS_CA"):
        monkeypatch.delenv(f"DWELL_{name}", raising=False)
    return monkeypatch


@pytest.mark.usefixtures("environment")
@pytest.mark.parametrize("address", ["localhost", "localhost:", ":7600", "a b"])
def test_address_requires_host_and_port(address: str) -> None:
    with pytest.raises(dwell.InvalidArgument, match="host:port"):
        dwell.connect(address)


def test_credentials_are_not_sent_to_remote_hosts_in_plaintext(environment: pytest.MonkeyPatch) -> None:
    environment.setenv("DWELL_SERVER", "127.0.0.1:7600,[::1]:7600,localhost:7600")
    dwell.connect(user="ada", password="her password")
    with pytest.raises(dwell.InvalidArgument, match="plain text"):
        dwell.connect("dwell.example:7600", user="ada", password="her password")
    dwell.connect("dwell.example:7600", user="ada", password="her password", login_without_tls=True)


def test_password_is_required_and_token_is_redacted(environment: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with pytest.raises(dwell.InvalidArgument, match="DWELL_PASSWORD"):
        dwell.connect(user="ada")
    token = tmp_path / "token"
    token.write_text("abc.def\n")
    environment.setenv("DWELL_TOKEN_FILE", str(token))
    assert "abc" not in repr(vars(dwell.connect()._inner.session.cluster))


def test_tls_with_authentication() -> None:
    with DevServer(tls=True, users=True):
        with dwell.connect() as client:
            queue = client.queue("secrets").declare()
            queue.publish(b"")
            with next(queue.consume()):
                pass
        with dwell.connect(user="admin", password="wrong") as client, pytest.raises(dwell.Unauthenticated):
            client.queue("secrets").publish(b"")


def error_message(address: str, timeout_s: float) -> str:
    with dwell.connect(address, timeout=timeout_s) as client, pytest.raises(dwell.Unavailable) as error:
        client.queue("any").publish(b"")
    return str(error.value)


def test_plaintext_connection_to_tls_server_gives_hint() -> None:
    with DevServer(tls=True) as server:
        (address,) = server.processes
        os.environ.pop("DWELL_TLS_CA")
        assert any("tls_ca" in error_message(address, timeout_s) for timeout_s in _TIMEOUTS_S)


@pytest.mark.usefixtures("environment")
def test_servers_accept_environment_variable_syntax() -> None:
    client = dwell.connect("a:7600, b:7600", "c:7600")
    assert client._inner.session.cluster.directory.seeds == ("a:7600", "b:7600", "c:7600")


@pytest.mark.usefixtures("environment")
def test_unreachable_cluster_gives_hint(caplog: pytest.LogCaptureFixture) -> None:
    assert any(
        re.search(r":1: .*DWELL_SERVER", error_message("127.0.0.1:1", timeout_s)) and "DWELL_SERVER" in caplog.text
        for timeout_s in _TIMEOUTS_S
    )


@pytest.mark.usefixtures("environment")
def test_token_file_is_reloaded_when_renewed(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("old")
    login = dwell.aio.connect(token_file=token).session.cluster.connections._options.login
    assert login
    token.unlink()
    assert login() == "Bearer old"
    token.touch()
    assert login() == "Bearer old"
    token.write_text("new")
    assert login() == "Bearer new"
