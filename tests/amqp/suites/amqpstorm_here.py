"""Adapts amqpstorm's tests to work with any broker port, and to clean up via AMQP rather than the management API."""

import os

import amqpstorm
import amqpstorm.management

PORT = int(os.environ["RABBITMQ_5672_TCP"])
USUAL_PORT = 5672

connect = amqpstorm.Connection.__init__
connect.__defaults__ = tuple(PORT if default == USUAL_PORT else default for default in connect.__defaults__)


class Deleting:
    """A helper that deletes queues or exchanges over AMQP."""

    def __init__(self, kind):
        self.kind = kind

    def delete(self, name):
        with amqpstorm.Connection("127.0.0.1", "guest", "guest") as connection, connection.channel() as channel:
            getattr(channel, self.kind).delete(name)


class Management:
    """The subset of the management API that the tests use."""

    def __init__(self, *_, **__):
        self.queue = Deleting("queue")
        self.exchange = Deleting("exchange")


amqpstorm.management.ManagementApi = Management
