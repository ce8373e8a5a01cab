"""The kombu entry point."""

from typing import Any

from kombu.transport import base

import dwell
from dwell_celery import address, timeouts, workers
from dwell_celery.channel import Channel
from dwell_celery.connection import Connection
from dwell_celery.registry import get_broker

timeouts.install()
workers.install()


class Transport(base.Transport):
    """The kombu transport for Dwell. See `kombu.transport.base.Transport`."""

    can_parse_url = True
    default_port = address.DEFAULT_PORT
    driver_type = "dwell"
    driver_name = "dwell"

    connection_errors = (dwell.DwellError, *base.Transport.connection_errors, OSError)
    # Kombu retries after these errors, so each of them must guarantee that the operation had no effect.
    recoverable_connection_errors = (dwell.Unavailable,)
    recoverable_channel_errors = ()

    implements = base.Transport.implements.extend(asynchronous=True)

    def establish_connection(self) -> Connection:
        """Connects to the cluster. Raises `dwell.Unavailable` if no node responds within `connect_timeout`."""
        broker = get_broker(address.parse_address(self.client))
        with timeouts.publish_timeout() as timeout_s:
            broker.check(timeout_s or self.client.connect_timeout or 5)
        return Connection(self.client, broker, (self.client.transport_options or {}).get("session_timeout", 0))

    def verify_connection(self, connection: Connection) -> bool:
        """Returns whether the connection is open. The Dwell client reconnects automatically."""
        return connection.connected

    def close_connection(self, connection: Connection) -> None:
        """Closes the connection and all its channels."""
        connection.close()

    def create_channel(self, connection: Connection) -> Channel:
        """Opens a new channel."""
        return connection.channel()

    def close_channel(self, channel: Channel) -> None:
        """Closes a channel and requeues its unsettled messages."""
        channel.close()

    def drain_events(self, connection: Connection, **arguments: Any) -> None:
        """Waits for one message and passes it to its consumer's callback."""
        connection.drain_events(**arguments)

    def register_with_event_loop(self, connection: Connection, loop: Any) -> None:
        """Makes `loop` drain the connection whenever a message arrives."""
        loop.add_reader(connection.inbox.socket, self.on_readable, connection, loop)

    def _collect(self, connection: Connection) -> None:
        """Does nothing, because the parent process still needs the connection.

        Kombu calls this method to discard a connection that was inherited through a fork.
        """

    def driver_version(self) -> str:
        """Returns the client version shown by `celery report`."""
        from importlib.metadata import version

        return version("dwell")

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        """Returns the URL, with the password masked unless `include_password` is set."""
        return uri if include_password else address.redact_password(uri, mask)
