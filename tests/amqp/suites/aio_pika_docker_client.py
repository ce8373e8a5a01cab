"""Replaces the Docker helper in aio-pika's tests, so that they use the broker that is already running."""

import os
from types import SimpleNamespace

DockerHostInfo = ContainerInfo = SimpleNamespace


class DockerNotAvailableError(Exception):
    """An exception that the tests expect to exist. This stub never raises it."""


def check_docker_available():
    return DockerHostInfo()


class DockerClient:
    def __init__(self, _):
        pass

    def run(self, *_, **__):
        ports = {"5672/tcp": int(os.environ["RABBITMQ_5672_TCP"]), "5671/tcp": 0}
        return ContainerInfo(id="", host="127.0.0.1", ports=ports)

    def kill(self, _):
        pass

    remove = kill
