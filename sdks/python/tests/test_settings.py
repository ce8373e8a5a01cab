import pytest

import dwell
from dwell.settings import FIELDS


def test_every_setting_of_the_api_is_an_option() -> None:
    assert set(dwell.QueueSettings.__annotations__) == FIELDS.keys() - {"amqp"}


def test_conflict_names_the_option_both_values_and_the_remedy(queue: dwell.Queue) -> None:
    queue.declare(version=1, work_timeout="3s")
    with pytest.raises(dwell.AlreadyExists, match=r"`work_timeout` 3s, .* 5s; .*`version` set to 2$"):
        queue.declare(version=1, work_timeout="5s")
    queue.declare(version=2, work_timeout="5s")
    info = queue.declare(version=1, work_timeout="3s").describe()
    assert (info.version, info.settings.work_timeout_ms) == (2, 5000)
    with pytest.raises(dwell.FailedPrecondition, match=r"^`priority_max` .* a new queue$"):
        queue.declare(version=3, priority_max=3)


def test_push_is_signed_by_default_and_hides_credentials(queue: dwell.Queue) -> None:
    push = dwell.PushSettings("http://127.0.0.1/?private", headers={"Key": "private"}, message_headers=["Tenant"])
    queue.update(push=push)
    stored = queue.describe().settings.push
    assert queue.push_secret is not None
    assert "private" not in f"{push!r} {stored!r}"
    assert (dict(stored.headers), list(stored.message_headers)) == ({"key": ""}, ["tenant"])


def test_push_is_set_and_removed(queue: dwell.Queue) -> None:
    push = dwell.PushSettings("http://127.0.0.1/hooks", secret="whsec_" + "A" * 32, timeout="1s")
    assert push.secret not in repr(push)
    queue.update(push=push)
    stored = queue.describe().settings.push
    assert (stored.url, stored.timeout_ms, stored.secret) == (push.url, 1000, "")
    queue.update(push=None)
    assert not queue.describe().settings.HasField("push")
