import socket
from typing import Any

import pytest
from celery import Celery
from kombu.exceptions import OperationalError

from dwell_celery.broker import Broker


@pytest.mark.parametrize("step", ["connect", "declare results", "declare", "publish"])
@pytest.mark.parametrize("options", [{"timeout": 0.1}, {"retry": False}, {"timeout": 0.1, "retry": False}], ids=str)
def test_publish_options_limit_the_wait_for_an_unreachable_cluster(
    step: str, options: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    if step != "connect":
        monkeypatch.setattr(Broker, "check", lambda *_: None)
    with socket.socket() as unreachable:
        unreachable.bind(("127.0.0.1", 0))
        url = f"dwell://127.0.0.1:{unreachable.getsockname()[1]}"
        app = Celery(broker=url, backend="rpc://", set_as_current=False)
        # With these settings, a publish that ignored its options would never return.
        app.conf.update(
            broker_transport_options={"timeout": "1h"},
            task_publish_retry_policy={"max_retries": None},
            broker_connection_timeout=3600 if "timeout" in options else 0.1,
        )
        app.connection_for_write().create_transport()
        declare: list[object] | None = [] if step == "publish" else None
        with pytest.raises(OperationalError, match="no node"):
            app.send_task("add", ignore_result=step != "declare results", declare=declare, **options)
