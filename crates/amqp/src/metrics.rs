//! Prometheus metrics for the AMQP gateway.

use dwell_metrics::RegistryExt as _;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Registry};

use crate::error::Failure;

/// The gateway's metrics. Clones are cheap and share their values.
#[derive(Debug, Clone)]
pub struct Metrics {
    /// The number of authenticated connections.
    pub connections: IntGauge,
    /// The number of open channels.
    pub channels: IntGauge,
    /// The number of messages published by clients.
    pub published: IntCounter,
    /// The number of messages sent to clients.
    pub delivered: IntCounter,
    /// The number of connections that were sent `connection.blocked` and are still blocked.
    pub blocked: IntGauge,
    /// The total body size of the published messages that the cluster has not yet confirmed.
    pub unconfirmed_bytes: IntGauge,
    /// The memory reserved for the messages of open transactions.
    pub transaction_bytes: IntGauge,
    /// The memory reserved for tracking unacknowledged deliveries.
    pub unacked_bytes: IntGauge,
    mutations: IntCounterVec,
    closed: IntCounterVec,
    dropped: IntCounterVec,
}

/// The reason for dropping a connection without sending `connection.close`.
#[derive(Debug, Clone, Copy)]
pub enum Dropped {
    /// The client sent an unsupported protocol header, or disconnected before sending one.
    Greeting,
    /// The client did not complete the handshake in time.
    Handshake,
    /// The client sent nothing within the heartbeat timeout.
    Heartbeat,
    /// A write timed out because the client stopped reading from the socket.
    Unread,
}

impl Dropped {
    const ALL: [Dropped; 4] = [Dropped::Greeting, Dropped::Handshake, Dropped::Heartbeat, Dropped::Unread];

    fn label(self) -> &'static str {
        match self {
            Dropped::Greeting => "greeting",
            Dropped::Handshake => "handshake",
            Dropped::Heartbeat => "heartbeat",
            Dropped::Unread => "unread",
        }
    }
}

impl Metrics {
    /// Creates the metrics and registers them in `registry`.
    ///
    /// # Errors
    ///
    /// Fails if a metric is already registered.
    pub fn register(registry: &Registry) -> Result<Metrics, prometheus::Error> {
        let help = "AMQP channels and connections closed by this node. `code` is the AMQP reply code, such as 403 \
                    (access refused), 404 (not found), 406 (precondition failed) or 541 (internal error).";
        let closed = registry.counter_by("dwell_amqp_closed_total", help, "code", &["403", "404", "406", "541"])?;
        let help = "AMQP connections that this node dropped without sending `connection.close`. `reason` is \
                    `greeting` (missing or unsupported protocol header), `handshake` (the handshake timed out), \
                    `heartbeat` (missed heartbeats) or `unread` (the client stopped reading).";
        let dropped =
            registry.counter_by("dwell_amqp_dropped_total", help, "reason", &Dropped::ALL.map(Dropped::label))?;
        Ok(Metrics {
            connections: registry
                .gauge("dwell_amqp_connections", "Open, authenticated AMQP connections to this node.")?,
            channels: registry.gauge("dwell_amqp_channels", "Open AMQP channels on this node.")?,
            published: registry.counter(
                "dwell_amqp_published_total",
                "Messages that AMQP clients published to this node, including rejected and unroutable ones.",
            )?,
            delivered: registry.counter(
                "dwell_amqp_delivered_total",
                "Messages that this node sent to AMQP clients, including redeliveries and `basic.get` responses.",
            )?,
            blocked: registry.gauge(
                "dwell_amqp_blocked_connections",
                "AMQP connections that were sent `connection.blocked` because the cluster reached a disk or memory \
                 watermark, and are still blocked.",
            )?,
            unconfirmed_bytes: registry.gauge(
                "dwell_amqp_unconfirmed_bytes",
                "Bytes of message bodies published over AMQP to this node that the cluster has not confirmed yet.",
            )?,
            unacked_bytes: registry.gauge(
                "dwell_amqp_unacked_bytes",
                "Bytes of memory reserved on this node for tracking deliveries that AMQP clients have not acknowledged.",
            )?,
            transaction_bytes: registry.gauge(
                "dwell_amqp_transaction_bytes",
                "Bytes of memory reserved on this node for the messages of open AMQP transactions.",
            )?,
            mutations: registry.counter_by(
                "dwell_amqp_mutations_total",
                "Recall and reschedule requests that AMQP clients sent to this node. `outcome` is the body of the \
                 reply, such as `done`, `leased`, `error` or `interrupted`.",
                "outcome",
                &["done", "leased", "error", "interrupted"],
            )?,
            closed,
            dropped,
        })
    }

    /// Counts a recall or reschedule request.
    pub fn mutated(&self, outcome: &str) {
        self.mutations.with_label_values(&[outcome]).inc();
    }

    /// Counts a dropped connection.
    pub fn dropped(&self, reason: Dropped) {
        self.dropped.with_label_values(&[reason.label()]).inc();
    }

    /// Records that a channel or connection was closed because of `failure`.
    pub fn closed(&self, failure: &Failure) {
        self.closed.with_label_values(&[&(failure.code as u16).to_string()]).inc();
    }
}

/// A guard that adds an amount to a gauge and subtracts it again on drop.
#[derive(Debug)]
pub struct GaugeGuard {
    gauge: IntGauge,
    part: i64,
}

impl GaugeGuard {
    /// Creates a guard that adds 1 to `gauge`.
    pub fn new(gauge: &IntGauge) -> GaugeGuard {
        let mut counted = GaugeGuard::zero(gauge);
        counted.set(1);
        counted
    }

    /// Creates a guard whose contribution to `gauge` starts at zero.
    pub fn zero(gauge: &IntGauge) -> GaugeGuard {
        GaugeGuard { gauge: gauge.clone(), part: 0 }
    }

    /// Sets this guard's contribution to the gauge.
    pub fn set(&mut self, part: usize) {
        let part = i64::try_from(part).unwrap_or(i64::MAX);
        if part != self.part {
            self.gauge.add(part - std::mem::replace(&mut self.part, part));
        }
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.set(0);
    }
}
