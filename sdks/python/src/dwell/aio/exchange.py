"""Operations on exchanges, which route messages to queues."""

from collections.abc import Mapping
from typing import Any, ClassVar, Self, Unpack

from dwell.bodies import Body
from dwell.enums import number
from dwell.exchanges import ExchangeKind, HashProperty
from dwell.outcomes import Published, published
from dwell.outgoing import MessageOptions, Named, name_of, outgoing
from dwell.settings import log_warnings
from dwell.v1 import exchanges_pb2, methods
from dwell.wire.cluster import Idempotency
from dwell.wire.session import Session


class Exchange:
    """A handle to an exchange, which may not exist yet. Created by `Client.exchange`."""

    binding_field: ClassVar = "to_exchange"
    """The `Binding` field to set when this exchange is the destination."""

    def __init__(self, session: Session, name: str) -> None:
        self._session = session
        self.name = name

    def __repr__(self) -> str:
        return f"<Exchange {self.name}>"

    async def declare(
        self,
        kind: ExchangeKind,
        *,
        alternate: str | Named = "",
        auto_delete: bool = False,
        hash_header: str = "",
        hash_property: HashProperty | None = None,
    ) -> Self:
        """Creates the exchange if it does not exist.

        Unroutable messages go to the `alternate` exchange. With `auto_delete`, the exchange is deleted when its last
        outgoing binding is removed. A consistent-hash exchange hashes the routing key, unless `hash_header` or
        `hash_property` is set.

        Raises `AlreadyExists` if the exchange exists with a different kind.
        """
        hashed = number(exchanges_pb2.HashProperty, hash_property or "unspecified", "hash_property")
        request = exchanges_pb2.DeclareExchangeRequest(
            exchange=self.name,
            kind=number(exchanges_pb2.ExchangeKind, kind, "kind"),  # type: ignore[arg-type]
            alternate=name_of(alternate),
            auto_delete=auto_delete,
            hash_header=hash_header,
            hash_property=hashed,  # type: ignore[arg-type]
        )
        await self._session.cluster.call(methods.DECLARE_EXCHANGE, request, Idempotency.IDEMPOTENT_CREATE)
        return self

    async def delete(self, *, if_unused: bool = False) -> None:
        """Deletes the exchange and its bindings.

        Raises `NotFound` if the exchange does not exist. Raises `FailedPrecondition` if `if_unused` is set and the
        exchange has bindings.
        """
        request = exchanges_pb2.DeleteExchangeRequest(exchange=self.name, if_unused=if_unused)
        await self._session.cluster.call(methods.DELETE_EXCHANGE, request, Idempotency.IDEMPOTENT_DELETE)

    async def bind(
        self,
        queue: str | Named,
        routing_key: str = "",
        *,
        headers: Mapping[str, str] | None = None,
        match_any: bool = False,
    ) -> None:
        """Routes messages that match `routing_key` to a queue or another exchange.

        For a topic exchange, `routing_key` is a pattern of dot-separated words, where `*` matches one word and `#` matches zero
        or more. For a headers exchange, a message must match all of `headers`, or at least one if `match_any` is set.
        For a consistent-hash exchange, `routing_key` is a positive integer weight, such as "1".

        Raises `NotFound` if the exchange or the destination does not exist.
        """
        binding = _binding(self.name, queue, routing_key, headers, match_any)
        request = exchanges_pb2.BindRequest(binding=binding)
        response = (await self._session.cluster.call(methods.BIND, request, Idempotency.IDEMPOTENT_CREATE)).response
        log_warnings("exchange", self.name, response.warnings)

    async def unbind(
        self,
        queue: str | Named,
        routing_key: str = "",
        *,
        headers: Mapping[str, str] | None = None,
        match_any: bool = False,
    ) -> None:
        """Removes the binding that was created with the same arguments, if it exists."""
        request = exchanges_pb2.UnbindRequest(binding=_binding(self.name, queue, routing_key, headers, match_any))
        await self._session.cluster.call(methods.UNBIND, request, Idempotency.IDEMPOTENT)

    async def publish(
        self, body: Body, routing_key: str = "", *, mandatory: bool = True, **options: Unpack[MessageOptions]
    ) -> Published:
        """Publishes a message atomically to all queues that the exchange routes it to. See `Queue.publish`.

        Raises `Unroutable` if no queue matches, unless `mandatory` is false, in which case the result has no `handles`.
        Raises `QueueFull` if a queue is full, and `NotFound` if the exchange does not exist.
        """
        message = outgoing(self.name, routing_key, body, **options)
        return published(await self._session.publisher.publish(message), mandatory=mandatory)


def _binding(
    exchange: str, to: str | Named, routing_key: str, headers: Mapping[str, str] | None, match_any: bool
) -> Any:
    end: dict[str, Any] = {getattr(to, "binding_field", "queue"): name_of(to)}
    return exchanges_pb2.Binding(
        exchange=exchange, routing_key=routing_key, headers=headers, match_any=match_any, **end
    )
