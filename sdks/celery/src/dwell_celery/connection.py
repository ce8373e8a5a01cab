"""The kombu connection: a group of channels that share one queue of incoming messages."""

from typing import Any

from dwell_celery.broker import Broker
from dwell_celery.channel import Channel
from dwell_celery.envelope import Delivery
from dwell_celery.inbox import Inbox


class Connection:
    """A logical connection. Many connections share one Dwell client."""

    def __init__(self, client: Any, broker: Broker, session_timeout: Any) -> None:
        self.client = client
        """The `kombu.Connection` that owns this connection. Kombu requires this attribute."""
        self.broker = broker
        self.session_timeout = session_timeout
        self.inbox: Inbox[tuple[Channel, str, Delivery | Exception]] = Inbox()
        self.connected = True
        self._channels: list[Channel] = []

    def channel(self) -> Channel:
        """Opens a new channel."""
        channel = Channel(self)
        self._channels.append(channel)
        return channel

    def drain_events(self, timeout: float | None = None) -> None:
        """Passes one message to its consumer's callback.

        Raises `TimeoutError` if no message arrives in time. If a consumer has failed, raises that consumer's error.
        """
        channel, tag, message = self.inbox.take(timeout)
        channel.deliver(tag, message)

    def remove_channel(self, channel: Channel) -> None:
        """Stops tracking a closed channel."""
        if channel in self._channels:
            self._channels.remove(channel)

    def close(self) -> None:
        """Closes the connection and all its channels."""
        if self.connected:
            self.connected = False
            for channel in list(self._channels):
                channel.close()
            self.inbox.close()
