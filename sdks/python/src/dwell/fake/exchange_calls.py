"""RPC handlers for exchanges and bindings."""

from __future__ import annotations

from typing import Any

import grpc

from dwell.fake.broker import Broker, Calls
from dwell.fake.exchange import Exchange, find, remove, unbind, weight
from dwell.fake.queue import RequestError
from dwell.v1 import exchanges_pb2
from dwell.wire import methods


def _declare(broker: Broker, request: exchanges_pb2.DeclareExchangeRequest) -> Any:
    existing = broker.exchanges.get(request.exchange)
    if existing and (existing.proto.kind, existing.proto.alternate) != (request.kind, request.alternate):
        raise RequestError(
            grpc.StatusCode.ALREADY_EXISTS, f"exchange `{request.exchange}` already exists with different settings"
        )
    if not existing:
        proto = exchanges_pb2.Exchange(
            name=request.exchange,
            kind=request.kind,
            alternate=request.alternate,
            auto_delete=request.auto_delete,
            hash_header=request.hash_header,
            hash_property=request.hash_property,
            created_at_ms=broker.now_ms,
        )
        broker.exchanges[request.exchange] = Exchange(proto)
    return exchanges_pb2.DeclareExchangeResponse(created=not existing)


def _delete(broker: Broker, request: exchanges_pb2.DeleteExchangeRequest) -> Any:
    if find(broker.exchanges, request.exchange).bindings and request.if_unused:
        raise RequestError(grpc.StatusCode.FAILED_PRECONDITION, f"exchange `{request.exchange}` has bindings")
    remove(broker.exchanges, request.exchange)
    return exchanges_pb2.DeleteExchangeResponse()


def _list(broker: Broker, request: exchanges_pb2.ListExchangesRequest) -> Any:
    response = exchanges_pb2.ListExchangesResponse()
    for name, exchange in sorted(broker.exchanges.items()):
        if name.startswith(request.prefix):
            exchange.proto.bindings = len(exchange.bindings)
            response.exchanges.append(exchange.proto)
    return response


def _bind(broker: Broker, request: exchanges_pb2.BindRequest) -> Any:
    exchange = _ends(broker, request.binding)
    if exchange.proto.kind == exchanges_pb2.EXCHANGE_KIND_CONSISTENT_HASH:
        weight(request.binding)
    is_new = request.binding not in exchange.bindings
    if is_new:
        exchange.bindings.append(request.binding)
    return exchanges_pb2.BindResponse(created=is_new)


def _unbind(broker: Broker, request: exchanges_pb2.UnbindRequest) -> Any:
    _ends(broker, request.binding)
    return exchanges_pb2.UnbindResponse(existed=unbind(broker.exchanges, lambda binding: binding == request.binding))


def _ends(broker: Broker, binding: exchanges_pb2.Binding) -> Exchange:
    """Returns a binding's source exchange. Raises `RequestError` if the source or destination does not exist."""
    if binding.to_exchange:
        find(broker.exchanges, binding.to_exchange)
    else:
        broker.find(binding.queue)
    return find(broker.exchanges, binding.exchange)


CALLS: Calls = {
    methods.DECLARE_EXCHANGE.path: _declare,
    methods.DELETE_EXCHANGE.path: _delete,
    methods.LIST_EXCHANGES.path: _list,
    methods.BIND.path: _bind,
    methods.UNBIND.path: _unbind,
}
