//! Ending or extending leases by single calls: for received messages, and for consumed ones whose consumer is
//! gone.

use std::sync::Arc;

use dwell_proto::v1;

use crate::call::{Core, Outcome, Policy};
use crate::client::messages;
use crate::error::Error;

/// What to do with a lease.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Settlement {
    Ack,
    /// Without a delay: by the queue's backoff.
    Nack {
        delay_ms: Option<i64>,
        reason: Option<Arc<str>>,
    },
    /// Untried; without a delay, to where it stood.
    GiveBack {
        delay_ms: Option<i64>,
    },
    /// An empty reason is none.
    Reject {
        reason: Arc<str>,
    },
    Extend {
        lease_timeout_ms: i64,
    },
}

impl Settlement {
    /// What a lost lease means: `repeated` says that an earlier attempt may have ended it.
    pub(crate) fn lost(&self, repeated: bool) -> Error {
        match self {
            Settlement::Ack | Settlement::Nack { .. } | Settlement::GiveBack { .. } | Settlement::Reject { .. }
                if repeated =>
            {
                Error::Unknown(
                    "the connection broke before the answer came, and the lease is gone: it was settled, or timed out"
                        .into(),
                )
            }
            // An extension leaves the lease in place, so that its loss has another cause.
            _ => Error::LeaseLost,
        }
    }
}

/// As many leases may be settled in a request.
pub(crate) const LEASES_MAX: usize = 10_000;

/// Settles leases of one queue.
#[derive(Debug, Clone)]
pub(crate) struct UnarySettler {
    core: Arc<Core>,
    queue: Arc<str>,
}

impl UnarySettler {
    pub(crate) fn new(core: Arc<Core>, queue: String) -> UnarySettler {
        UnarySettler { core, queue: queue.into() }
    }

    /// True if what both settle may go in one request.
    pub(crate) fn is_like(&self, other: &UnarySettler) -> bool {
        Arc::ptr_eq(&self.core, &other.core) && self.queue == other.queue
    }

    /// Settles any number of leases, in their order.
    pub(crate) async fn settle_all(&self, leases: &[v1::Lease], settlement: &Settlement) -> Result<(), Error> {
        let mut first_error = Ok(());
        for leases in leases.chunks(LEASES_MAX) {
            first_error = first_error.and(self.settle(leases, settlement, false).await);
        }
        first_error
    }

    /// Settles leases in one request, which takes [`LEASES_MAX`]. `repeated` says that an earlier attempt, by another way, may have taken
    /// effect.
    pub(crate) async fn settle(
        &self,
        leases: &[v1::Lease],
        settlement: &Settlement,
        repeated: bool,
    ) -> Result<(), Error> {
        let leases = leases.to_vec();
        let outcome = match settlement {
            Settlement::Ack => self.ack(leases).await,
            Settlement::Nack { delay_ms, reason } => {
                let reason = reason.as_deref().unwrap_or_default().to_owned();
                self.nack(v1::NackRequest { leases, delay_ms: *delay_ms, reason, ..Default::default() }).await
            }
            Settlement::GiveBack { delay_ms } => {
                self.nack(v1::NackRequest { leases, delay_ms: *delay_ms, untried: true, ..Default::default() }).await
            }
            Settlement::Reject { reason } => {
                let reason = reason.to_string();
                self.nack(v1::NackRequest { leases, reject: true, reason, ..Default::default() }).await
            }
            Settlement::Extend { lease_timeout_ms } => self.extend(leases, *lease_timeout_ms).await,
        };
        if outcome.result?.is_empty() { Ok(()) } else { Err(settlement.lost(repeated || outcome.repeated)) }
    }

    async fn ack(&self, leases: Vec<v1::Lease>) -> Outcome<Vec<v1::Lease>> {
        let queue = &self.queue;
        let outcome = self.core.call(Policy::WRITE, |channel| {
            let request =
                v1::AckRequest { namespace: self.core.scope.field(), queue: queue.to_string(), leases: leases.clone() };
            async move { messages(channel).ack(request).await }
        });
        outcome.await.map(|response| response.lost)
    }

    async fn nack(&self, nack: v1::NackRequest) -> Outcome<Vec<v1::Lease>> {
        let outcome = self.core.call(Policy::WRITE, |channel| {
            let request =
                v1::NackRequest { namespace: self.core.scope.field(), queue: self.queue.to_string(), ..nack.clone() };
            async move { messages(channel).nack(request).await }
        });
        outcome.await.map(|response| response.lost)
    }

    async fn extend(&self, leases: Vec<v1::Lease>, lease_timeout_ms: i64) -> Outcome<Vec<v1::Lease>> {
        let queue = &self.queue;
        let outcome = self.core.call(Policy::WRITE, |channel| {
            let (queue, leases) = (queue.to_string(), leases.clone());
            let request = v1::ExtendRequest { namespace: self.core.scope.field(), queue, leases, lease_timeout_ms };
            async move { messages(channel).extend(request).await }
        });
        outcome.await.map(|response| response.lost)
    }
}
