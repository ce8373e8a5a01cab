//! A namespace as its services know it: its name, its quotas, and how much it holds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dwell_machine::{Quotas, Usage};
use dwell_proto::DEFAULT_NAMESPACE;
use parking_lot::Mutex;
use tokio::sync::RwLock;

/// What a replica's services share; cheap to clone.
#[derive(Clone)]
pub struct Namespace(Arc<Inner>);

struct Inner {
    name: String,
    figures: Mutex<Figures>,
    /// Whether the figures refuse publishes, without the lock.
    is_full: AtomicBool,
    declaring: Arc<RwLock<()>>,
}

#[derive(Default)]
struct Figures {
    quotas: Quotas,
    usage: Usage,
}

/// What the services hold a namespace to. Connections are counted at the AMQP port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quota {
    /// Refuses new queues.
    Queues,
    /// Refuses publishes.
    Messages,
    /// Refuses publishes, too.
    Bytes,
}

/// A quota that refuses a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} are refused: namespace `{namespace}` has {used} {name}, and its quota of {name} is {limit}", .quota.refuses(), name = .quota.name())]
pub struct QuotaReached {
    /// Its name.
    pub namespace: String,
    /// Which.
    pub quota: Quota,
    /// What the namespace has.
    pub used: u64,
    /// What it may have.
    pub limit: u64,
}

impl Quota {
    /// Each of them.
    pub const ALL: [Quota; 3] = [Quota::Queues, Quota::Messages, Quota::Bytes];

    /// As the API and metrics call it.
    pub fn name(self) -> &'static str {
        match self {
            Quota::Queues => "queues",
            Quota::Messages => "messages",
            Quota::Bytes => "bytes",
        }
    }

    /// 0: there is none.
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

    fn refuses(self) -> &'static str {
        if self == Quota::Queues { "new queues" } else { "publishes" }
    }
}

impl Default for Namespace {
    /// `default`, which has no quotas.
    fn default() -> Namespace {
        Namespace::new(DEFAULT_NAMESPACE, Quotas::default())
    }
}

impl Namespace {
    /// One that is not known to hold anything yet.
    pub fn new(name: &str, quotas: Quotas) -> Namespace {
        let figures = Mutex::new(Figures { quotas, usage: Usage::default() });
        let (is_full, declaring) = Default::default();
        Namespace(Arc::new(Inner { name: name.to_owned(), figures, is_full, declaring }))
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// True for that of the system group.
    pub fn is_default(&self) -> bool {
        self.name() == DEFAULT_NAMESPACE
    }

    /// The limit of one of its quotas; 0: none.
    pub fn limit(&self, quota: Quota) -> u64 {
        quota.limit(&self.0.figures.lock().quotas)
    }

    /// They hold from now on. What is beyond them stays.
    pub fn set_quotas(&self, quotas: Quotas) {
        self.change(|figures| figures.quotas = quotas);
    }

    /// What it held when that was noted last.
    pub fn usage(&self) -> Usage {
        self.0.figures.lock().usage
    }

    /// Publishes are judged by this until the next one is noted.
    pub fn note_usage(&self, usage: Usage) {
        self.change(|figures| figures.usage = usage);
    }

    /// Refuses while it holds as many messages or bytes as it may.
    pub fn admit_publish(&self) -> Result<(), QuotaReached> {
        if !self.0.is_full.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.has_room(&self.0.figures.lock())
    }

    /// Refuses one more queue, if it has as many as it may by this usage.
    pub fn admit_queue(&self, usage: &Usage) -> Result<(), QuotaReached> {
        self.check(Quota::Queues, &self.0.figures.lock().quotas, usage)
    }

    /// Held alone by who makes a queue under a quota, and shared by those who declare one that is there.
    pub fn declaring(&self) -> &Arc<RwLock<()>> {
        &self.0.declaring
    }

    fn change(&self, change: impl FnOnce(&mut Figures)) {
        let mut figures = self.0.figures.lock();
        change(&mut figures);
        self.0.is_full.store(self.has_room(&figures).is_err(), Ordering::Relaxed);
    }

    fn has_room(&self, Figures { quotas, usage }: &Figures) -> Result<(), QuotaReached> {
        self.check(Quota::Messages, quotas, usage)?;
        self.check(Quota::Bytes, quotas, usage)
    }

    fn check(&self, quota: Quota, quotas: &Quotas, usage: &Usage) -> Result<(), QuotaReached> {
        let (used, limit) = (quota.used(usage), quota.limit(quotas));
        if limit == 0 || used < limit {
            return Ok(());
        }
        Err(QuotaReached { namespace: self.name().to_owned(), quota, used, limit })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publishes_are_refused_from_the_quota_on_until_there_is_room_or_a_higher_quota() {
        let shop = Namespace::new("shop", Quotas { queues: 1, messages: 10, bytes: 100, connections: 0 });
        let holding = |messages, bytes| {
            shop.note_usage(Usage { queues: 1, messages, bytes });
            shop.admit_publish()
        };
        assert_eq!(holding(9, 99), Ok(()), "the quota of queues refuses no publish");
        let refused = holding(10, 0).unwrap_err().to_string();
        assert_eq!(refused, "publishes are refused: namespace `shop` has 10 messages, and its quota of messages is 10");
        assert_eq!(holding(9, 99), Ok(()));
        assert_eq!(holding(1, 120).unwrap_err().quota, Quota::Bytes);
        shop.set_quotas(Quotas::default());
        assert_eq!((shop.admit_publish(), shop.usage().bytes), (Ok(()), 120));
    }

    #[test]
    fn a_queue_beyond_the_quota_is_refused() {
        let shop = Namespace::new("shop", Quotas { queues: 2, ..Quotas::default() });
        let with = |queues| Usage { queues, ..Usage::default() };
        assert_eq!(shop.admit_queue(&with(1)), Ok(()));
        let refused = shop.admit_queue(&with(2)).unwrap_err().to_string();
        assert_eq!(refused, "new queues are refused: namespace `shop` has 2 queues, and its quota of queues is 2");
        assert_eq!(Namespace::default().admit_queue(&with(u64::MAX)), Ok(()));
    }
}
