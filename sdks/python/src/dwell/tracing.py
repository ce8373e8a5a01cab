"""Propagation of OpenTelemetry trace context from publisher to consumer in message headers."""

import contextlib
import sys
from collections.abc import Iterator, Mapping, MutableMapping
from typing import Any

_HEADER = "traceparent"


def trace(headers: MutableMapping[str, str]) -> None:
    """Injects the current trace context into `headers`, unless the application has already set one."""
    propagator = _propagator()
    if propagator is not None and _HEADER not in headers:
        propagator.inject(headers)


@contextlib.contextmanager
def continue_trace(headers: Mapping[str, str]) -> Iterator[None]:
    """Makes the trace context in `headers` current for the duration of the block."""
    propagator = _propagator()
    if propagator is None or _HEADER not in headers:
        yield
        return
    from opentelemetry import context

    token = context.attach(propagator.extract(headers))
    try:
        yield
    finally:
        context.detach(token)


def _propagator() -> Any:
    # Avoid importing OpenTelemetry if the application does not use it.
    if "opentelemetry.trace" not in sys.modules:
        return None
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    return TraceContextTextMapPropagator()
