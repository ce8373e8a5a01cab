//! Prometheus metrics for the AMQP gateway.

use dwell_metrics::RegistryExt as _;
use prometheus::{IntCounter, IntCounterVec, Registry};

use crate::error::Failure;

/// The gateway's metrics. Clones are cheap and share their values.
#[derive(Debug, Clone)]
pub struct Metrics {
    /// The number of messages sent to clients.
    pub delivered: IntCounter,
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
        let help = "AMQP channels, links and connections closed by this node. `code` is the 0-9-1 reply code, such as 403 \
                    (access refused), 404 (not found), 406 (precondition failed) or 541 (internal error).";
        let closed = registry.counter_by("dwell_amqp_closed_total", help, "code", &["403", "404", "406", "541"])?;
        let help = "AMQP connections that this node dropped without sending `connection.close`. `reason` is \
                    `greeting` (missing or unsupported protocol header), `handshake` (the handshake timed out), \
                    `heartbeat` (missed heartbeats) or `unread` (the client stopped reading).";
        let dropped =
            registry.counter_by("dwell_amqp_dropped_total", help, "reason", &Dropped::ALL.map(Dropped::label))?;
        let help = "Messages that this node sent to AMQP clients, including redeliveries and `basic.get` responses.";
        let delivered = registry.counter("dwell_amqp_delivered_total", help)?;
        Ok(Metrics { delivered, closed, dropped })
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
