//! Unary RPCs that ack, nack or reject messages. They are used for deliveries from `Client::receive` and for deliveries
//! whose consumer has terminated.

use std::sync::Arc;

use dwell_proto::v1;

use crate::connection::retry::{Core, Outcome, Policy};
use crate::types::error::Error;

/// An operation that releases or extends a message's lease.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Settlement {
    Ack,
    /// Requeues the message and counts a failed delivery attempt. If no delay is given, the queue's backoff applies.
    Nack {
        delay_ms: Option<i64>,
        reason: Option<Arc<str>>,
    },
    /// Like `Nack`, but the handler may still be running, and left `count` deliveries unsettled.
    Abandon {
        delay_ms: Option<i64>,
        count: u32,
    },
    /// Requeues the message without counting a delivery attempt. If no delay is given, the message keeps its position
    /// in the queue.
    Requeue {
        delay_ms: Option<i64>,
    },
    /// Rejects the message. The reason may be empty.
    Reject {
        reason: Arc<str>,
    },
    Extend {
        lease_timeout_ms: i64,
    },
}

impl Settlement {
    /// Returns the error to report when the lease no longer exists. `repeated` means that this request was a retry, so
    /// an earlier attempt may have succeeded and released the lease.
    pub(crate) fn lost(&self, repeated: bool) -> Error {
        match self {
            Settlement::Ack
            | Settlement::Nack { .. }
            | Settlement::Abandon { .. }
            | Settlement::Requeue { .. }
            | Settlement::Reject { .. }
                if repeated =>
            {
                Error::Unknown(
                    "the response was lost and the lease is no longer held; it was either settled or timed out".into(),
                )
            }
            // The lease was definitely lost. Even if this request was a retry, an earlier attempt to extend the lease
            // cannot have released it.
            _ => Error::LeaseLost,
        }
    }
}

/// The maximum number of leases per request.
pub(crate) const LEASES_MAX: usize = 10_000;

/// Acks, nacks or rejects messages in one queue, using unary RPCs instead of a consumer stream.
#[derive(Debug, Clone)]
pub(crate) struct UnarySettler {
    core: Arc<Core>,
    queue: Arc<str>,
}

impl UnarySettler {
    pub(crate) fn new(core: Arc<Core>, queue: String) -> UnarySettler {
        UnarySettler { core, queue: queue.into() }
    }

    /// Returns `true` if the leases of `self` and `other` can be sent in the same request.
    pub(crate) fn can_batch_with(&self, other: &UnarySettler) -> bool {
        Arc::ptr_eq(&self.core, &other.core) && self.queue == other.queue
    }

    /// Returns `true` if the queue has a backoff.
    pub(crate) async fn has_backoff(&self) -> Result<bool, Error> {
        let request = v1::DescribeQueueRequest { queue: self.queue.to_string(), renew: false };
        let queue = self.core.call(Policy::READ, request).await.result?.queue;
        Ok(queue.and_then(|queue| queue.settings).is_some_and(|settings| settings.backoff.is_some()))
    }

    /// Applies `settlement`, such as an ack or nack, to any number of leases in order. Returns the first error, if any.
    pub(crate) async fn settle_all(&self, leases: &[v1::Lease], settlement: &Settlement) -> Result<(), Error> {
        let mut first_error = Ok(());
        for leases in leases.chunks(LEASES_MAX) {
            first_error = first_error.and(self.settle(leases, settlement, false).await);
        }
        first_error
    }

    /// Settles up to [`LEASES_MAX`] leases in one request. `repeated` indicates that an earlier attempt over the stream
    /// may have taken effect.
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
            &Settlement::Abandon { delay_ms, count } => {
                self.nack(v1::NackRequest { leases, delay_ms, abandoned: count, ..Default::default() }).await
            }
            Settlement::Requeue { delay_ms } => {
                self.nack(v1::NackRequest {
                    leases,
                    delay_ms: *delay_ms,
                    skip_attempt_count: true,
                    ..Default::default()
                })
                .await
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
        let request = v1::AckRequest { queue: self.queue.to_string(), leases };
        self.core.call(Policy::WRITE, request).await.map(|response| response.lost)
    }

    async fn nack(&self, nack: v1::NackRequest) -> Outcome<Vec<v1::Lease>> {
        let request = v1::NackRequest { queue: self.queue.to_string(), ..nack };
        self.core.call(Policy::WRITE, request).await.map(|response| response.lost)
    }

    async fn extend(&self, leases: Vec<v1::Lease>, lease_timeout_ms: i64) -> Outcome<Vec<v1::Lease>> {
        let queue = self.queue.to_string();
        let request = v1::ExtendRequest { queue, leases, lease_timeout_ms };
        self.core.call(Policy::WRITE, request).await.map(|response| response.lost)
    }
}
