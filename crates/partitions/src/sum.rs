//! Adds up the counters of several partitions.

use dwell_proto::v1;

/// A message whose value for a namespace is the sum of its values for the partitions.
pub trait Sum {
    fn add(&mut self, other: &Self);
}

/// The pattern has no `..`, so a new field does not compile until it is listed here.
macro_rules! sum {
    ($type:ident { $($field:ident),* } $(ignoring { $($ignored:ident),* })?) => {
        impl Sum for v1::$type {
            fn add(&mut self, other: &Self) {
                let v1::$type { $($field,)* $($($ignored: _,)*)? } = other;
                $(self.$field += $field;)*
            }
        }
    };
}

sum!(QueueCounts { scheduled, ready, leased, bytes, retained, failed });
sum!(QueueRates { published, delivered, acknowledged, failed });
sum!(QueueTotals {
    published,
    delivered,
    acknowledged,
    returned,
    expired,
    exhausted,
    rejected,
    overflowed,
    recalled,
    dead_lettered,
    refused,
    deduplicated,
    dead_letters_lost,
    requeued,
    moved,
    routed,
    unroutable,
    delays_ignored,
    replaced,
    revoked,
    snoozed,
    failed_dropped
});
sum!(MutationProgress {
    examined, mutated, leased, matched, unchanged, queue_missing, queue_full, revoked, superseded, not_found, skipped,
    held, failed, expired, retries_cancelled, failed_removed
} ignoring { done, queues_denied, may_be_incomplete, holding_queues, due_at_ms });

impl<T: Sum + Default> Sum for Option<T> {
    fn add(&mut self, other: &Self) {
        if let Some(other) = other {
            self.get_or_insert_default().add(other);
        }
    }
}
