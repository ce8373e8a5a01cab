//! The configuration of a load test.

use serde::{Deserialize, Serialize};

/// A workload description that is independent of the system under test.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LoadSpec {
    /// The run ID, which is embedded in every message.
    pub run: u64,
    /// The queues to use. Messages are spread evenly across them.
    pub queues: Vec<String>,
    /// The producer settings, or `None` to only consume.
    pub produce: Option<Produce>,
    /// The consumer settings, or `None` to only publish. Consumers run until all expected messages have arrived.
    pub consume: Option<Consume>,
}

/// The producer settings for a run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Produce {
    /// The number of producers. Each has its own connection.
    pub producers: u32,
    /// The maximum number of unconfirmed messages per producer.
    pub in_flight: usize,
    /// The size of each message body, in bytes.
    pub body_bytes: usize,
    /// The condition under which producers stop publishing.
    pub until: Until,
    /// The total publish rate in messages per second, or `None` to publish as fast as confirms allow.
    pub rate: Option<f64>,
    /// The distribution of due times, or `None` for immediate delivery.
    pub due: Option<Due>,
}

/// The condition under which producers stop publishing.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Until {
    /// Stop after publishing this many messages in total, across all producers.
    Messages(u64),
    /// Stop this many seconds after the load test starts.
    Seconds(f64),
}

/// A distribution of due times.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Due {
    /// Each message is due after a random delay, measured from when it is published.
    After {
        /// The minimum delay.
        ms_min: u64,
        /// The maximum delay.
        ms_max: u64,
    },
    /// Due times are spread across a time window.
    Within {
        /// The start of the time window, in milliseconds after the start of the run.
        from_ms: u64,
        /// The duration of the time window, in milliseconds.
        span_ms: u64,
        /// Whether due times are random. Otherwise, they are evenly spaced in publish order, which requires
        /// [`Until::Messages`].
        shuffled: bool,
    },
}

/// The consumer settings for a run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Consume {
    /// The number of consumers. At least one is opened per queue.
    pub consumers: u32,
    /// The maximum number of unacknowledged messages per consumer.
    pub credit: u32,
    /// For a consume-only run, the number of messages that each producer published earlier under the same run ID. Empty
    /// if this run publishes its own messages.
    pub expect: Vec<u64>,
    /// How long consumers wait for another delivery before giving up, in seconds. Applies only after all messages are
    /// due.
    pub drain_timeout_seconds: f64,
}

impl Produce {
    /// Returns the number of messages that `producer` publishes, or `u64::MAX` if the run is limited by time.
    pub fn share(&self, producer: u32) -> u64 {
        let Until::Messages(messages) = self.until else { return u64::MAX };
        let producers = u64::from(self.producers);
        messages / producers + u64::from(u64::from(producer) < messages % producers)
    }

    /// Returns the number of messages that each producer publishes.
    pub fn shares(&self) -> Vec<u64> {
        (0..self.producers).map(|producer| self.share(producer)).collect()
    }

    /// Returns the total number of messages, or `None` if the run is limited by time.
    pub fn messages(&self) -> Option<u64> {
        match self.until {
            Until::Messages(messages) => Some(messages),
            Until::Seconds(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn produce(until: Until) -> Produce {
        Produce { producers: 4, in_flight: 1, body_bytes: 100, until, rate: None, due: None }
    }

    #[test]
    fn producer_shares_add_up_to_the_total() {
        assert_eq!(produce(Until::Messages(10)).shares(), [3, 3, 2, 2]);
        assert_eq!(produce(Until::Seconds(1.0)).share(0), u64::MAX);
    }
}
