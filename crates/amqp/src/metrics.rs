//! What the door counts.

use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry};

use crate::failure::{Code, Failure};

/// Cheap to clone; the clones count together.
#[derive(Debug, Clone)]
pub struct Metrics {
    /// Clients that have logged in.
    pub connections: IntGauge,
    /// Their channels.
    pub channels: IntGauge,
    /// Messages that they have published.
    pub published: IntCounter,
    /// Messages that were sent to them.
    pub delivered: IntCounter,
    /// Those that were told that they are blocked.
    pub blocked: IntGauge,
    /// Of bodies that were handed on, and whose outcome is not known yet.
    pub unconfirmed_bytes: IntGauge,
    closed: IntCounterVec,
    dropped: IntCounterVec,
}

/// Why a connection is ended without a word.
#[derive(Debug, Clone, Copy)]
pub enum Dropped {
    /// Its client speaks another protocol, or left before it had said which.
    Greeting,
    /// It did not open the connection in time.
    Handshake,
    /// It has been silent for too long.
    Heartbeat,
    /// It has not read for too long.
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
    /// Errors: one of them is there already.
    pub fn register(registry: &Registry) -> Result<Metrics, prometheus::Error> {
        let gauge = |name, help| {
            let gauge = IntGauge::new(name, help)?;
            registry.register(Box::new(gauge.clone()))?;
            Ok::<_, prometheus::Error>(gauge)
        };
        let counter = |name, help| {
            let counter = IntCounter::new(name, help)?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        let closed = IntCounterVec::new(
            Opts::new(
                "dwell_amqp_closed_total",
                "Channels and connections that the AMQP door closed, by the reply code.",
            ),
            &["code"],
        )?;
        // There from the start, so that a first one is seen as such.
        for code in [Code::AccessRefused, Code::NotFound, Code::PreconditionFailed, Code::InternalError] {
            closed.with_label_values(&[&(code as u16).to_string()]);
        }
        registry.register(Box::new(closed.clone()))?;
        let help = "Connections that the AMQP door ended without a word, by what their client failed at.";
        let dropped = IntCounterVec::new(Opts::new("dwell_amqp_dropped_total", help), &["reason"])?;
        for reason in Dropped::ALL {
            dropped.with_label_values(&[reason.label()]);
        }
        registry.register(Box::new(dropped.clone()))?;
        Ok(Metrics {
            connections: gauge("dwell_amqp_connections", "Clients of the AMQP door that have logged in.")?,
            channels: gauge("dwell_amqp_channels", "Open channels of the AMQP door.")?,
            published: counter("dwell_amqp_published_total", "Messages that clients published by AMQP.")?,
            delivered: counter("dwell_amqp_delivered_total", "Messages that were sent to clients by AMQP.")?,
            blocked: gauge(
                "dwell_amqp_blocked_connections",
                "Clients of the AMQP door that were told that publishes wait.",
            )?,
            unconfirmed_bytes: gauge(
                "dwell_amqp_unconfirmed_bytes",
                "Bodies published by AMQP that wait for their confirm.",
            )?,
            closed,
            dropped,
        })
    }

    /// A connection is ended for this.
    pub fn dropped(&self, reason: Dropped) {
        self.dropped.with_label_values(&[reason.label()]).inc();
    }

    /// A channel or a connection is closed for this.
    pub fn closed(&self, failure: &Failure) {
        self.closed.with_label_values(&[&(failure.code as u16).to_string()]).inc();
    }
}

/// A part of what a gauge shows, for as long as it lives.
#[derive(Debug)]
pub struct Counted {
    gauge: IntGauge,
    part: i64,
}

impl Counted {
    /// One more.
    pub fn new(gauge: &IntGauge) -> Counted {
        let mut counted = Counted::nothing(gauge);
        counted.set(1);
        counted
    }

    /// None so far.
    pub fn nothing(gauge: &IntGauge) -> Counted {
        Counted { gauge: gauge.clone(), part: 0 }
    }

    /// So many from now on.
    pub fn set(&mut self, part: usize) {
        let part = i64::try_from(part).unwrap_or(i64::MAX);
        if part != self.part {
            self.gauge.add(part - std::mem::replace(&mut self.part, part));
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.set(0);
    }
}
