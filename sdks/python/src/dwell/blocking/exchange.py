"""One exchange, which routes messages to queues."""

from __future__ import annotations

from typing_extensions import Unpack

from dwell import aio
from dwell.blocking.loop import blocking, blocking_chain, documented_as
from dwell.blocking.publishing import publish
from dwell.outcomes import Published, published
from dwell.outgoing import Body, MessageOptions, outgoing


class Exchange:
    """An exchange by its name, whether it exists or not. Made by `Client.exchange`."""

    binding_end = aio.Exchange.binding_end

    def __init__(self, behind: aio.Exchange) -> None:
        self._behind = behind
        self.name = behind.name

    def __repr__(self) -> str:
        return f"<Exchange {self.name}>"

    declare = blocking_chain(aio.Exchange.declare)
    delete = blocking(aio.Exchange.delete)
    bind = blocking(aio.Exchange.bind)
    unbind = blocking(aio.Exchange.unbind)

    @documented_as(aio.Exchange.publish)
    def publish(
        self, body: Body, key: str = "", *, mandatory: bool = True, **options: Unpack[MessageOptions]
    ) -> Published:
        """Stores a message in all queues that it is routed to. See `dwell.aio.Exchange.publish`."""
        return published(publish(self._behind._session, outgoing(self.name, key, body, **options)), mandatory=mandatory)
