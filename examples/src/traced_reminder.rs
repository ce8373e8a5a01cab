//! Propagates an OpenTelemetry trace context from a publisher, through a delay, to a consumer.
//!
//! The client adds the current span's context to the message, and the consumer links its own span to it. A link fits
//! better than a child span, because work done hours later is not part of the original request. For short delays,
//! create a child span with `Context::with_remote_span_context` to see both in one trace.
//!
//! This example prints its spans; a real application would export them with `opentelemetry-otlp`. Set `otlp_endpoint`
//! on the nodes to send the broker's spans to the same collector.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use dwell_client::opentelemetry::Context;
use dwell_client::opentelemetry::trace::{
    FutureExt, Link, Span, SpanContext, SpanKind, TraceContextExt, Tracer, TracerProvider,
};
use dwell_client::{Client, PublishMessage, QueueSettings};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider, SpanData, SpanExporter};

const QUEUE: &str = "example-traced-reminders";
const DELAY: Duration = Duration::from_millis(500);

/// The span contexts seen by the publisher and the consumer.
#[derive(Debug)]
pub struct Traced {
    /// The span in which the reminder was published.
    pub asked: SpanContext,
    /// The span that the consumer's span links to.
    pub linked: SpanContext,
}

/// Publishes a reminder in one span and processes it in another.
pub async fn run(server: &str) -> anyhow::Result<Traced> {
    let provider = SdkTracerProvider::builder().with_simple_exporter(Printer).build();
    let tracer = provider.tracer("reminders");
    let client = Client::connect([server])?;
    client.declare_queue(QUEUE, QueueSettings::default()).await?;

    let asked = request_reminder(&client, &tracer).await?;
    let linked = process(&client, &tracer).await?;
    ensure!(linked.trace_id() == asked.trace_id(), "the trace context was not propagated");
    provider.shutdown()?;
    Ok(Traced { asked, linked })
}

/// Publishes a reminder inside a span. The client attaches the trace context automatically.
async fn request_reminder(client: &Client, tracer: &SdkTracer) -> anyhow::Result<SpanContext> {
    let span = tracer.span_builder(format!("send {QUEUE}")).with_kind(SpanKind::Producer).start(tracer);
    let context = Context::current_with_span(span);
    let reminder = PublishMessage::new(QUEUE, "water the plants").delay(DELAY);
    client.publish_one(reminder).with_context(context.clone()).await?;
    context.span().end();
    Ok(context.span().span_context().clone())
}

async fn process(client: &Client, tracer: &SdkTracer) -> anyhow::Result<SpanContext> {
    let received = client.receive(QUEUE, 1, Duration::from_secs(60)).await?;
    let reminder = received.first().context("the reminder was not delivered")?;
    let origin = reminder.span_context().context("the reminder has no trace context")?;
    let links = vec![Link::with_context(origin.clone())];
    let building = tracer.span_builder(format!("process {QUEUE}")).with_kind(SpanKind::Consumer).with_links(links);
    let mut span = building.start(tracer);
    println!("{}", String::from_utf8_lossy(&reminder.message.body));
    reminder.ack().await?;
    span.end();
    Ok(origin)
}

/// An exporter that prints each span when it ends.
#[derive(Debug)]
struct Printer;

impl SpanExporter for Printer {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        for span in batch {
            let links = span.links.iter().map(|link| link.span_context.span_id().to_string()).collect::<Vec<_>>();
            let context = &span.span_context;
            println!("{}: span {} of trace {}, links {links:?}", span.name, context.span_id(), context.trace_id());
        }
        Ok(())
    }
}
