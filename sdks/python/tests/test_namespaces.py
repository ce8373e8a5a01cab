import os
import subprocess

import pytest

import dwell
from dwell.testing import DevServer


def command(*words: str) -> None:
    subprocess.run([os.environ.get("DWELL_BINARY", "dwell"), *words], check=True, capture_output=True)


def test_namespaces_isolate_queues_and_permissions(monkeypatch: pytest.MonkeyPatch) -> None:
    with DevServer(users=True), dwell.connect() as default:
        outside = default.queue("orders").declare().publish(b"outside")
        command("namespace", "create", "shop")
        monkeypatch.setenv("DWELL_NAMESPACE", "shop")
        with dwell.connect() as administrator:
            administrator.user("ada").add("her password", configure=".*", write=".*", read=".*", recall=".*")
            assert [user.write for user in administrator.users() if user.name == "ada"] == [".*"]
            assert [user.write for user in default.users() if user.name == "ada"] == [""]
        with dwell.connect(user="ada", password="her password") as shop:
            queue = shop.queue("orders").declare()
            assert queue.publish(b"inside").handle.namespace == "shop"
            with pytest.raises(dwell.InvalidArgument, match="namespace default"):
                queue.recall(outside)
            consumer = queue.consume()
            with next(consumer) as message:
                assert message.body == b"inside"

            command("namespace", "delete", "shop")
            with pytest.raises(dwell.NotFound, match="there is no namespace `shop`"):
                queue.publish(b"too late")
            with pytest.raises(dwell.NotFound, match="there is no namespace `shop`"):
                next(consumer)
        monkeypatch.undo()
        assert default.queue("orders").recall(outside)


def test_invalid_namespace_name_is_rejected() -> None:
    with pytest.raises(dwell.InvalidArgument, match="`namespace` must be"):
        dwell.connect(namespace="a shop")
