//! The JSON representation of a queue.

use dwell_amqp::{QueueDeclaration, vhost_of};
use dwell_proto::v1;
use serde::Serialize;

use super::scope::Entry;
use crate::json::present;

#[derive(Serialize)]
pub struct Queue {
    name: String,
    vhost: String,
    #[serde(flatten)]
    declaration: QueueDeclaration,
    policy: Option<String>,
    operator_policy: Option<String>,
    consumers: u32,
    #[serde(flatten)]
    counts: Counts,
    message_stats: MessageStats,
}

impl Queue {
    pub fn new(Entry { namespace, queue }: Entry) -> Queue {
        let totals = queue.totals.unwrap_or_default();
        Queue {
            declaration: QueueDeclaration::from(&queue),
            counts: Counts::default().including(&queue),
            name: queue.name,
            vhost: vhost_of(&namespace).to_owned(),
            policy: present(queue.policy),
            operator_policy: present(queue.operator_policy),
            consumers: queue.consumers,
            message_stats: MessageStats {
                publish: totals.published,
                deliver_get: totals.delivered,
                ack: totals.acknowledged,
                rates: queue.rates.map(|rates| RateDetails {
                    publish_details: Rate { rate: rates.published },
                    deliver_get_details: Rate { rate: rates.delivered },
                    ack_details: Rate { rate: rates.acknowledged },
                }),
            },
        }
    }
}

/// The message counts of one or more queues.
#[derive(Default, Serialize)]
pub struct Counts {
    /// Excludes scheduled messages, so that autoscalers do not start workers for them.
    messages: u64,
    messages_ready: u64,
    messages_unacknowledged: u64,
    messages_scheduled: u64,
}

impl Counts {
    pub fn including(self, queue: &v1::Queue) -> Counts {
        let v1::QueueCounts { ready, leased, scheduled, .. } = queue.counts.unwrap_or_default();
        Counts {
            messages: self.messages + ready + leased,
            messages_ready: self.messages_ready + ready,
            messages_unacknowledged: self.messages_unacknowledged + leased,
            messages_scheduled: self.messages_scheduled + scheduled,
        }
    }
}

#[derive(Serialize)]
struct MessageStats {
    publish: u64,
    deliver_get: u64,
    ack: u64,
    #[serde(flatten)]
    rates: Option<RateDetails>,
}

#[derive(Serialize)]
struct RateDetails {
    publish_details: Rate,
    deliver_get_details: Rate,
    ack_details: Rate,
}

#[derive(Serialize)]
struct Rate {
    rate: f64,
}
