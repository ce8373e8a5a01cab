//! A namespace's name, quotas and usage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dwell_machine::{Growth, NamespaceRecord, Partition, Quotas, Usage, namespace_of};
use dwell_proto::DEFAULT_NAMESPACE;
use parking_lot::Mutex;
use tokio::sync::{RwLock, watch};

/// The name, quotas and usage of a namespace, shared by a replica's services. Cheap to clone.
#[derive(Clone)]
pub struct Namespace(Arc<Inner>);

struct Inner {
    group_name: String,
    /// The length of the namespace's own name in `group_name`.
    name_bytes: usize,
    partition: Option<Partition>,
    accounting: Mutex<Accounting>,
    /// Whether the message quota or the byte quota has been reached. The value is cached so that the publish path can
    /// read it without taking the lock.
    is_full: AtomicBool,
    is_paused: AtomicBool,
    has_unhealthy_outbox: AtomicBool,
    declare_lock: Arc<RwLock<()>>,
    /// A copy of the quotas for subscribers.
    quotas: watch::Sender<Quotas>,
}

#[derive(Default)]
struct Accounting {
    quotas: Quotas,
    usage: Usage,
}

/// A namespace quota that the request handlers enforce. The connection quota is not listed, because the AMQP gateway
/// enforces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quota {
    /// Limits the number of queues. New queues are rejected once the limit is reached.
    Queues,
    /// Limits the number of messages. Publishes are rejected once the limit is reached.
    Messages,
    /// Limits the total size of messages. Publishes are rejected once the limit is reached.
    Bytes,
}

/// The error returned when a namespace has reached a quota.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} blocked: namespace `{namespace}` has reached its quota of {name} ({used} used, limit {limit}); {remedy}, \
     or raise the quota with `dwell namespace update --{name}-max`",
    .quota.refuses(),
    name = .quota.name(),
    remedy = .quota.remedy()
)]
pub struct QuotaReached {
    /// The name of the namespace.
    pub namespace: String,
    /// The quota that was reached.
    pub quota: Quota,
    /// The current usage.
    pub used: u64,
    /// The configured limit.
    pub limit: u64,
}

impl Quota {
    /// All quota kinds.
    pub const ALL: [Quota; 3] = [Quota::Queues, Quota::Messages, Quota::Bytes];

    /// Returns the quota's name in the API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Quota::Queues => "queues",
            Quota::Messages => "messages",
            Quota::Bytes => "bytes",
        }
    }

    /// Returns this quota's limit, or 0 if it is unlimited.
    pub fn limit(self, quotas: &Quotas) -> u64 {
        match self {
            Quota::Queues => quotas.queues,
            Quota::Messages => quotas.messages,
            Quota::Bytes => quotas.bytes,
        }
    }

    fn used(self, usage: &Usage) -> u64 {
        match self {
            Quota::Queues => usage.queues,
            Quota::Messages => usage.messages,
            Quota::Bytes => usage.bytes,
        }
    }

    fn remedy(self) -> &'static str {
        if self == Quota::Queues { "delete queues" } else { "consume or recall messages (failed ones count too)" }
    }

    fn refuses(self) -> &'static str {
        if self == Quota::Queues { "queue creation" } else { "publishing" }
    }
}

impl Default for Namespace {
    /// Returns the `default` namespace, which has no quotas.
    fn default() -> Namespace {
        Namespace::new(DEFAULT_NAMESPACE, Quotas::default())
    }
}

impl Namespace {
    /// Creates a namespace with zero recorded usage.
    pub fn new(name: &str, quotas: Quotas) -> Namespace {
        Namespace::with_partition(name, None, quotas)
    }

    /// Creates the namespace, or the partition, that a record of the catalog describes.
    pub fn of(record: &NamespaceRecord) -> Namespace {
        Namespace::with_partition(&record.name, record.partition, record.own_quotas())
    }

    fn with_partition(group_name: &str, partition: Option<Partition>, quotas: Quotas) -> Namespace {
        let accounting = Mutex::new(Accounting { quotas, usage: Usage::default() });
        Namespace(Arc::new(Inner {
            group_name: group_name.to_owned(),
            name_bytes: namespace_of(group_name).len(),
            partition,
            accounting,
            is_full: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            has_unhealthy_outbox: AtomicBool::new(false),
            declare_lock: Arc::default(),
            quotas: watch::Sender::new(quotas),
        }))
    }

    /// Returns the name of the namespace, as clients use it.
    pub fn name(&self) -> &str {
        &self.0.group_name[..self.0.name_bytes]
    }

    /// Returns the name of the Raft group, as operators see it. That of a partition ends with its index.
    pub fn group_name(&self) -> &str {
        &self.0.group_name
    }

    /// Returns the partition that this replica belongs to, if the namespace has partitions.
    pub fn partition(&self) -> Option<Partition> {
        self.0.partition
    }

    /// Returns whether this is the `default` namespace, which is stored in the system Raft group.
    pub fn is_default(&self) -> bool {
        self.name() == DEFAULT_NAMESPACE
    }

    /// Returns the configured limit for `quota`, or 0 if there is no limit.
    pub fn limit(&self, quota: Quota) -> u64 {
        quota.limit(&self.0.accounting.lock().quotas)
    }

    /// Replaces the quotas. Existing queues and messages are kept even if they exceed the new limits.
    pub fn set_quotas(&self, quotas: Quotas) {
        self.change(|accounting| accounting.quotas = quotas);
        self.0.quotas.send_if_modified(|current| std::mem::replace(current, quotas) != quotas);
    }

    /// Subscribes to the quotas.
    pub fn quotas(&self) -> watch::Receiver<Quotas> {
        self.0.quotas.subscribe()
    }

    /// Returns the most recently recorded usage.
    pub fn usage(&self) -> Usage {
        self.0.accounting.lock().usage
    }

    /// Updates the cached usage, which is used to check publishes against the quotas.
    pub fn set_usage(&self, usage: Usage) {
        self.change(|accounting| accounting.usage = usage);
    }

    /// Returns whether the namespace was last recorded as paused. Only the leader keeps this up to date.
    pub fn is_paused(&self) -> bool {
        self.0.is_paused.load(Ordering::Relaxed)
    }

    /// Records whether the namespace is paused, for the leader's reports.
    pub fn set_paused(&self, is_paused: bool) {
        self.0.is_paused.store(is_paused, Ordering::Relaxed);
    }

    /// Returns whether an outbox was last recorded as unhealthy. Only the leader keeps this up to date.
    pub fn has_unhealthy_outbox(&self) -> bool {
        self.0.has_unhealthy_outbox.load(Ordering::Relaxed)
    }

    /// Records whether any outbox is unhealthy, for the leader's reports.
    pub fn set_unhealthy_outbox(&self, is_unhealthy: bool) {
        self.0.has_unhealthy_outbox.store(is_unhealthy, Ordering::Relaxed);
    }

    /// Rejects a publish if it would increase the usage of a quota that has been reached.
    pub fn admit_publish(&self, growth: Growth) -> Result<(), QuotaReached> {
        if !self.0.is_full.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.check_publish(&self.0.accounting.lock(), growth)
    }

    /// Rejects a new queue if `usage` has reached the queue quota.
    pub fn admit_queue(&self, usage: &Usage) -> Result<(), QuotaReached> {
        self.check(Quota::Queues, &self.0.accounting.lock().quotas, usage)
    }

    /// Returns the lock for queue declarations. When a queue quota is set, take the write lock to create a queue and
    /// the read lock to redeclare an existing queue.
    pub fn declare_lock(&self) -> &Arc<RwLock<()>> {
        &self.0.declare_lock
    }

    fn change(&self, change: impl FnOnce(&mut Accounting)) {
        let mut accounting = self.0.accounting.lock();
        change(&mut accounting);
        self.0.is_full.store(self.check_publish(&accounting, Growth::UNKNOWN).is_err(), Ordering::Relaxed);
    }

    fn check_publish(&self, Accounting { quotas, usage }: &Accounting, growth: Growth) -> Result<(), QuotaReached> {
        for (quota, added) in [(Quota::Messages, growth.messages), (Quota::Bytes, growth.bytes)] {
            if added > 0 {
                self.check(quota, quotas, usage)?;
            }
        }
        Ok(())
    }

    fn check(&self, quota: Quota, quotas: &Quotas, usage: &Usage) -> Result<(), QuotaReached> {
        let used = quota.used(usage);
        let limit = quota.limit(quotas);
        if limit == 0 || used < limit {
            return Ok(());
        }
        Err(QuotaReached { namespace: self.group_name().to_owned(), quota, used, limit })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publishes_are_rejected_until_usage_drops_or_the_quota_is_raised() {
        let shop = Namespace::new("shop", Quotas { queues: 1, messages: 10, bytes: 100, connections: 0 });
        let holding = |messages, bytes| {
            shop.set_usage(Usage { queues: 1, messages, bytes });
            shop.admit_publish(Growth::UNKNOWN)
        };
        assert_eq!(holding(9, 99), Ok(()), "the queue quota must not block publishes");
        let refused = holding(10, 0).unwrap_err().to_string();
        assert_eq!(
            refused,
            "publishing blocked: namespace `shop` has reached its quota of messages (10 used, limit 10); consume or \
             recall messages (failed ones count too), or raise the quota with `dwell namespace update --messages-max`"
        );
        assert_eq!(holding(9, 99), Ok(()));
        assert_eq!(holding(1, 120).unwrap_err().quota, Quota::Bytes);
        shop.set_quotas(Quotas::default());
        assert_eq!((shop.admit_publish(Growth::UNKNOWN), shop.usage().bytes), (Ok(()), 120));
    }

    #[test]
    fn a_quota_blocks_only_its_own_growth() {
        let shop = Namespace::new("shop", Quotas { messages: 10, bytes: 100, ..Quotas::default() });
        let blocking = |messages, bytes| shop.admit_publish(Growth { messages, bytes }).err().map(|it| it.quota);
        shop.set_usage(Usage { queues: 1, messages: 10, bytes: 40 });
        assert_eq!([blocking(0, 1), blocking(1, 0)], [None, Some(Quota::Messages)]);
        shop.set_usage(Usage { queues: 1, messages: 10, bytes: 100 });
        assert_eq!([blocking(0, 0), blocking(0, 1)], [None, Some(Quota::Bytes)]);
    }

    #[test]
    fn a_queue_beyond_the_quota_is_refused() {
        let shop = Namespace::new("shop", Quotas { queues: 2, ..Quotas::default() });
        let with = |queues| Usage { queues, ..Usage::default() };
        assert_eq!(shop.admit_queue(&with(1)), Ok(()));
        let refused = shop.admit_queue(&with(2)).unwrap_err().to_string();
        assert_eq!(
            refused,
            "queue creation blocked: namespace `shop` has reached its quota of queues (2 used, limit 2); delete \
             queues, or raise the quota with `dwell namespace update --queues-max`"
        );
        assert_eq!(Namespace::default().admit_queue(&with(u64::MAX)), Ok(()));
    }
}
