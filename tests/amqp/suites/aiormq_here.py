"""Points aiormq's tests at the running broker.

This replaces the fixtures that start a broker container, which are missing from aiormq's source package.
"""

import os
from types import SimpleNamespace

import pytest
from yarl import URL


@pytest.fixture(scope="session")
def rabbitmq_container():
    return SimpleNamespace(host="127.0.0.1", ports={"5672/tcp": int(os.environ["RABBITMQ_5672_TCP"]), "5671/tcp": 0})


@pytest.fixture(scope="session")
def amqp_direct_url():
    return URL(os.environ["AMQP_URI"])
