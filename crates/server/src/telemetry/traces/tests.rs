use std::sync::Arc;
use std::time::Duration;

use dwell_machine::{Ack, Command, Lease, Nack};
use dwell_proto::trace_context::{TRACEPARENT, TRACESTATE};
use dwell_proto::v1;
use opentelemetry::trace::{SpanKind, Status, TraceId};
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::{Notify, Semaphore};

use super::export::{Exporter, SpanMetrics};
use super::leases::Leases;
use super::*;

const TRACE: u128 = 0x0af7651916cd43dd8448eb211c80319c;
const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const UNSAMPLED: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";

/// A fake OpenTelemetry collector. It waits for a semaphore permit before accepting each batch of spans.
#[derive(Debug, Clone)]
struct Collector {
    taken: Arc<Mutex<Vec<SpanData>>>,
    permits: Arc<Semaphore>,
    refuses: bool,
    called: Arc<Notify>,
}

impl Collector {
    fn new(permits: usize) -> Collector {
        Collector {
            taken: Arc::default(),
            permits: Arc::new(Semaphore::new(permits)),
            refuses: false,
            called: Arc::default(),
        }
    }

    fn traces(&self) -> (Traces, Registry) {
        let registry = Registry::new();
        let exporter = Exporter::new(self.clone(), SpanMetrics::register(&registry).unwrap());
        (Traces(Some(Traces::tracer(exporter))), registry)
    }

    /// Flushes the exporter and returns all spans received.
    async fn spans(&self, traces: &Traces) -> Vec<SpanData> {
        traces.flush(Duration::MAX).await;
        self.taken.lock().clone()
    }
}

impl SpanExporter for Collector {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.called.notify_one();
        self.permits.acquire().await.unwrap().forget();
        if self.refuses {
            return Err(OTelSdkError::InternalFailure("not today".into()));
        }
        self.taken.lock().extend(batch);
        Ok(())
    }
}

fn counted(registry: &Registry) -> [u64; 3] {
    let families = registry.gather();
    let metrics = families[0].get_metric();
    ["exported", "failed", "dropped"].map(|outcome| {
        let metric = metrics.iter().find(|metric| metric.get_label()[0].value() == outcome).unwrap();
        metric.get_counter().get_value() as u64
    })
}

fn content(traceparent: Option<&str>) -> v1::Message {
    let headers = traceparent.map(|parent| (TRACEPARENT.to_owned(), parent.to_owned()));
    v1::Message { headers: headers.into_iter().collect(), body: "body".into(), ..Default::default() }
}

fn message(traceparent: Option<&str>) -> v1::PublishMessage {
    v1::PublishMessage { message: Some(content(traceparent)), routing_key: "orders".into(), ..Default::default() }
}

fn handle(sequence: u64) -> v1::Handle {
    v1::Handle { namespace: "default".into(), queue: "orders".into(), sequence }
}

fn stored(sequence: u64) -> v1::PublishResult {
    let outcome = v1::PublishOutcome::Stored.into();
    v1::PublishResult { handle: Some(handle(sequence)), outcome, ..Default::default() }
}

fn delivery(sequence: u64, token: u64) -> v1::Delivery {
    v1::Delivery {
        handle: Some(handle(sequence)),
        token,
        message: Some(content(Some(PARENT))),
        published_at_ms: 1_000,
        due_at_ms: 61_000,
        attempt: 1,
        ..Default::default()
    }
}

fn ack(leases: &[(u64, u64)]) -> Command {
    let leases = leases.iter().map(|&(sequence, token)| Lease { sequence, token }).collect();
    Command::Ack(Ack { queue: "orders".into(), leases })
}

fn names(spans: &[SpanData]) -> Vec<&str> {
    spans.iter().map(|span| &*span.name).collect()
}

fn attribute(span: &SpanData, key: &str) -> String {
    let found = span.attributes.iter().find(|attribute| attribute.key.as_str() == key);
    found.map(|attribute| attribute.value.to_string()).unwrap_or_default()
}

#[test]
fn tracing_is_disabled_without_a_collector() {
    let traces = Traces::default();
    assert!(traces.start_publish("default", &[message(Some(PARENT))]).is_none());
    traces.delivered(1, &delivery(1, 1));
    assert!(traces.start_settlement(1, &ack(&[(1, 1)])).is_none());
}

#[tokio::test]
async fn a_message_that_carries_no_sampled_context_has_no_spans() {
    let collector = Collector::new(100);
    let (traces, registry) = collector.traces();
    let parents = [None, Some(UNSAMPLED), Some("nonsense"), Some("")];
    assert!(traces.start_publish("default", &parents.map(message)).is_none());
    for parent in parents {
        traces.delivered(1, &v1::Delivery { message: Some(content(parent)), ..delivery(1, 1) });
    }
    assert!(traces.start_settlement(1, &ack(&[(1, 1)])).is_none());
    assert_eq!(collector.spans(&traces).await, []);
    assert_eq!(counted(&registry), [0, 0, 0]);
}

#[tokio::test]
async fn each_sampled_message_has_a_span_with_its_outcome() {
    let collector = Collector::new(100);
    let (traces, registry) = collector.traces();
    let mut by_exchange = message(Some(PARENT));
    by_exchange.exchange = "events".into();
    by_exchange.message.as_mut().unwrap().headers.insert(TRACESTATE.into(), "vendor=1".into());
    let messages = [message(None), message(Some(PARENT)), by_exchange];
    let unroutable = v1::PublishResult { outcome: v1::PublishOutcome::Unroutable.into(), ..Default::default() };
    traces.start_publish("default", &messages).unwrap().answered(Ok(&[stored(1), stored(2), unroutable]));

    let spans = collector.spans(&traces).await;
    assert_eq!(names(&spans), ["publish orders", "publish events"]);
    for span in &spans {
        assert_eq!(span.span_context.trace_id(), TraceId::from(TRACE));
        assert_eq!(span.parent_span_id.to_string(), "b7ad6b7169203331");
        assert!(span.parent_span_is_remote && span.span_context.is_sampled());
        assert_eq!(span.span_kind, SpanKind::Server);
        assert_eq!(attribute(span, "messaging.system"), "dwell");
        assert_eq!(attribute(span, "messaging.operation.type"), "send");
    }
    assert_ne!(spans[0].span_context.span_id(), spans[1].span_context.span_id());
    assert_eq!(attribute(&spans[0], "messaging.message.id"), "default/orders/2");
    assert_eq!(attribute(&spans[0], "messaging.dwell.outcome"), "stored");
    assert_eq!(spans[0].status, Status::Unset);
    assert_eq!(attribute(&spans[1], "messaging.dwell.destination.routing_key"), "orders");
    assert_eq!(spans[1].status, Status::error("the message matched no queue"));
    assert_eq!(spans[1].span_context.trace_state().get("vendor"), Some("1"));
    assert_eq!(counted(&registry), [2, 0, 0]);
}

#[tokio::test]
async fn a_rejected_or_abandoned_publish_has_an_error_span() {
    let collector = Collector::new(100);
    let (traces, _) = collector.traces();
    let status = dwell_proto::v1::ErrorReason::QueueNotFound.status("queue `orders` does not exist");
    traces.start_publish("default", &[message(Some(PARENT))]).unwrap().answered(Err(&status));
    drop(traces.start_publish("default", &[message(Some(PARENT))]));
    let spans = collector.spans(&traces).await;
    let errors: Vec<String> = spans.iter().map(|span| attribute(span, "error.type")).collect();
    assert_eq!(errors, ["NOT_FOUND", "unknown"]);
    assert_eq!(spans[0].status, Status::error("queue `orders` does not exist"));
}

#[tokio::test]
async fn spans_of_unvalidated_requests_are_bounded() {
    let collector = Collector::new(usize::MAX >> 4);
    let (traces, _) = collector.traces();
    let mut large = message(Some(PARENT));
    large.routing_key = "\u{e4}".repeat(10_000);
    large.exchange = large.routing_key.clone();
    let content = large.message.as_mut().unwrap();
    content.correlation_id = large.exchange.clone();
    content.headers.insert(TRACESTATE.into(), format!("vendor={}", "x".repeat(600)));
    drop(traces.start_publish("default", &vec![large; 1001]));
    let spans = collector.spans(&traces).await;
    assert_eq!(spans.len(), 1000, "spans are capped at the message limit of a request");
    for span in spans {
        let texts = span.attributes.iter().map(|attribute| attribute.value.to_string().len());
        assert!(span.name.len() + texts.sum::<usize>() < 3000);
        assert_eq!(span.span_context.trace_state().header(), "");
    }
}

#[tokio::test]
async fn a_delayed_message_has_spans_of_its_delay_its_delivery_and_its_settlement() {
    let collector = Collector::new(100);
    let (traces, _) = collector.traces();
    traces.delivered(1, &delivery(7, 40));
    let settling = traces.start_settlement(1, &ack(&[(7, 40), (8, 41)])).unwrap();
    settling.answered(Ok(&[]));
    assert!(traces.start_settlement(1, &ack(&[(7, 40)])).is_none(), "the lease is already settled");

    let spans = collector.spans(&traces).await;
    assert_eq!(names(&spans), ["delay orders", "deliver orders", "ack orders"]);
    let [delay, deliver, ack] = &spans[..] else { panic!() };
    assert_eq!((delay.start_time, delay.end_time), (span::time(1_000), span::time(61_000)));
    assert_eq!((deliver.start_time, &delay.span_kind), (span::time(61_000), &SpanKind::Internal));
    assert!(!attribute(deliver, "messaging.dwell.lateness_ms").is_empty());
    assert_eq!(attribute(deliver, "messaging.dwell.attempt"), "1");
    assert_eq!(deliver.links[0].span_context.span_id(), deliver.parent_span_id, "the message's own span");
    assert_eq!(ack.links[1].span_context, deliver.span_context);
    assert_eq!((&ack.status, attribute(ack, "messaging.operation.type").as_str()), (&Status::Unset, "settle"));
}

#[tokio::test]
async fn a_redelivery_stays_in_the_trace_without_a_second_delay_span() {
    let collector = Collector::new(100);
    let (traces, _) = collector.traces();
    traces.delivered(1, &delivery(7, 40));
    // Report the same delivery again, as happens when a consumer reattaches.
    traces.delivered(1, &delivery(7, 40));
    let nack = |reject| {
        let leases = vec![Lease { sequence: 7, token: if reject { 41 } else { 40 } }];
        Command::Nack(Nack { queue: "orders".into(), leases, reject, ..Default::default() })
    };
    traces.start_settlement(1, &nack(false)).unwrap().answered(Ok(&[]));
    traces.delivered(1, &v1::Delivery { attempt: 2, ..delivery(7, 41) });
    let lost = v1::Lease { sequence: 7, token: 41 };
    traces.start_settlement(1, &nack(true)).unwrap().answered(Ok(&[lost]));
    let dead = v1::Delivery { deaths: vec![v1::Death::default()], ..delivery(9, 42) };
    traces.delivered(1, &dead);

    let spans = collector.spans(&traces).await;
    let wanted = [
        "delay orders",
        "deliver orders",
        "deliver orders",
        "nack orders",
        "deliver orders",
        "reject orders",
        "deliver orders",
    ];
    assert_eq!(names(&spans), wanted);
    assert_eq!(attribute(&spans[4], "messaging.dwell.attempt"), "2");
    assert_eq!(attribute(&spans[5], "error.type"), "lease_lost");
    assert_eq!(attribute(&spans[6], "messaging.dwell.deaths"), "1");
}

#[tokio::test]
async fn unsettled_leases_are_eventually_evicted() {
    let mut leases = Leases::default();
    let leased = leases::Leased {
        message: span::sampled(&content(Some(PARENT)).headers).unwrap(),
        delivery: span::sampled(&content(Some(PARENT)).headers).unwrap(),
        handle: handle(1),
        attempt: 1,
    };
    leases.insert(2, 0, leased.clone());
    for token in 0..20_000 {
        leases.insert(1, token, leased.clone());
    }
    assert!(leases.take(1, &Lease { sequence: 1, token: 0 }).is_none());
    assert!(leases.take(1, &Lease { sequence: 2, token: 19_999 }).is_none(), "the sequence must match");
    assert!(leases.take(1, &Lease { sequence: 1, token: 19_999 }).is_some());
    assert!(leases.take(2, &Lease { sequence: 1, token: 0 }).is_some(), "a quiet namespace keeps its leases");
}

#[tokio::test]
async fn lease_tokens_are_scoped_to_their_namespace() {
    let collector = Collector::new(100);
    let (traces, _) = collector.traces();
    let handle = Some(v1::Handle { namespace: "shop".into(), ..handle(7) });
    traces.delivered(1, &delivery(7, 40));
    traces.delivered(2, &v1::Delivery { handle, ..delivery(7, 40) });
    assert!(traces.start_settlement(3, &ack(&[(7, 40)])).is_none());
    for group in [1, 2] {
        traces.start_settlement(group, &ack(&[(7, 40)])).unwrap().answered(Ok(&[]));
    }
    drop(traces.start_publish("shop", &[message(Some(PARENT))]));
    let spans = collector.spans(&traces).await;
    let of = |namespace: &str| -> Vec<&str> {
        let its = spans.iter().filter(|span| attribute(span, "messaging.dwell.namespace") == namespace);
        its.map(|span| &*span.name).collect()
    };
    assert_eq!(of("default"), ["delay orders", "deliver orders", "ack orders"]);
    assert_eq!(of("shop"), ["delay orders", "deliver orders", "ack orders", "publish orders"]);
}

#[tokio::test(start_paused = true)]
async fn a_hung_collector_only_causes_dropped_spans() {
    let collector = Collector::new(0);
    let (traces, registry) = collector.traces();
    let messages = vec![message(Some(PARENT)); 1000];
    for _ in 0..20 {
        traces.start_publish("default", &messages).unwrap().answered(Ok(&[]));
    }
    let dropped = counted(&registry)[2];
    assert_eq!(dropped, 20_000 - 8192);
    // Wait for the second export call, which starts after the first call times out.
    collector.called.notified().await;
    collector.called.notified().await;
    let failed = counted(&registry)[1];
    assert!((1..=512).contains(&failed));
    assert_eq!(counted(&registry), [0, failed, dropped], "the first batch timed out");
    // The collector recovers.
    collector.permits.add_permits(100);
    let spans = collector.spans(&traces).await;
    assert_eq!(counted(&registry), [spans.len() as u64, failed, dropped]);
    assert_eq!(spans.len() as u64, 8192 - failed);
    traces.start_publish("default", &messages[..1]).unwrap().answered(Ok(&[]));
    assert_eq!(counted(&registry)[2], dropped + 1, "spans are dropped after shutdown");
}

#[tokio::test(start_paused = true)]
async fn rejected_spans_are_counted_and_flush_times_out() {
    let collector = Collector { refuses: true, ..Collector::new(1) };
    let (traces, registry) = collector.traces();
    traces.start_publish("default", &[message(Some(PARENT))]).unwrap().answered(Ok(&[stored(1)]));
    collector.called.notified().await;
    assert_eq!(counted(&registry), [0, 1, 0]);
    traces.start_publish("default", &[message(Some(PARENT))]).unwrap().answered(Ok(&[stored(2)]));
    traces.flush(Duration::from_millis(1)).await;
    assert_eq!(counted(&registry), [0, 1, 0], "the second batch still hangs");
}
