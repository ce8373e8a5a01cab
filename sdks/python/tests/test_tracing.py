import os
import signal

from opentelemetry import trace
from opentelemetry.trace import NonRecordingSpan, SpanContext, TraceFlags

import dwell


def test_trace_context_propagates_to_handler(queue: dwell.Queue, client: dwell.Client) -> None:
    context = SpanContext(trace_id=7, span_id=8, is_remote=False, trace_flags=TraceFlags(TraceFlags.SAMPLED))
    with trace.use_span(NonRecordingSpan(context)):
        queue.publish(b"", delay="10ms")
        schedule = client.schedule("traced").declare(dwell.every("1d"), queue, b"")
        assert not schedule.describe().definition.message.message.headers, "schedules must not capture trace context"
    seen = []

    @dwell.worker(queue)
    def handle(message: dwell.Message) -> None:
        seen.append(trace.get_current_span().get_span_context())
        os.kill(os.getpid(), signal.SIGTERM)

    dwell.run(handle, client=client)
    assert [(one.trace_id, one.span_id) for one in seen] == [(7, 8)]
