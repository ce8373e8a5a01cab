"""Operations on exchanges, which route messages to queues."""

from typing import Unpack

from dwell import aio
from dwell.blocking.direct_publish import publish
from dwell.blocking.loop import blocking, blocking_chain, documented_as
from dwell.bodies import Body
from dwell.outcomes import Published, published
from dwell.outgoing import MessageOptions, outgoing


class Exchange:
    """A handle to an exchange, which may not exist yet. Created by `Client.exchange`."""

    binding_field = aio.Exchange.binding_field

    def __init__(self, inner: aio.Exchange) -> None:
        self._inner = inner
        self.name = inner.name

    def __repr__(self) -> str:
        return f"<Exchange {self.name}>"

    declare = blocking_chain(aio.Exchange.declare)
    delete = blocking(aio.Exchange.delete)
    bind = blocking(aio.Exchange.bind)
    unbind = blocking(aio.Exchange.unbind)

    @documented_as(aio.Exchange.publish)
    def publish(
        self, body: Body, routing_key: str = "", *, mandatory: bool = True, **options: Unpack[MessageOptions]
    ) -> Published:
        """Publishes a message to all matching queues. See `dwell.aio.Exchange.publish`."""
        message = outgoing(self.name, routing_key, body, **options)
        return published(publish(self._inner._session, message), mandatory=mandatory)
