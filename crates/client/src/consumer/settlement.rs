//! Unary RPCs that ack, nack or reject messages. They are used for deliveries from `Client::receive` and for deliveries
//! whose consumer has terminated.

use std::sync::Arc;

use dwell_proto::failure_limits::STACK_TRACES_BYTES_MAX;
use dwell_proto::v1;

use crate::connection::retry::{Core, Outcome, Policy};
use crate::types::error::Error;
use crate::types::failure_report::FailureReport;

/// An operation that releases or extends a message's lease.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Settlement {
    Ack,
    /// Requeues the message and counts a failed delivery attempt. If no delay is given, the queue's backoff applies.
    Nack {
        delay_ms: Option<i64>,
        report: Option<Arc<FailureReport>>,
    },
    /// Like `Nack` without a delay, but the default backoff applies if the queue has none.
    Retry {
        delay_min_ms: i64,
        report: Arc<FailureReport>,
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
    /// Like `Requeue`, but the work may still be running.
    Interrupt {
        delay_ms: Option<i64>,
    },
    /// Like `Nack`, for a delivery that was dropped unsettled. A cancelled task can leave its work running.
    Dropped,
    Reject {
        report: Option<Arc<FailureReport>>,
    },
    Extend {
        lease_timeout_ms: i64,
    },
}

impl Settlement {
    /// Builds the request for a settlement other than an ack or an extension.
    pub(crate) fn to_nack(&self, request_id: u64, leases: Vec<v1::Lease>) -> v1::SettleNack {
        let mut nack = v1::SettleNack { request_id, leases, ..Default::default() };
        match *self {
            Settlement::Nack { delay_ms, .. } => nack.delay_ms = delay_ms,
            Settlement::Retry { delay_min_ms, .. } => (nack.default_backoff, nack.delay_min_ms) = (true, delay_min_ms),
            Settlement::Abandon { delay_ms, count } => (nack.delay_ms, nack.abandoned) = (delay_ms, count),
            Settlement::Requeue { delay_ms } => (nack.delay_ms, nack.skip_attempt_count) = (delay_ms, true),
            Settlement::Interrupt { delay_ms } => {
                nack.delay_ms = delay_ms;
                nack.skip_attempt_count = true;
                nack.may_be_running = true;
            }
            Settlement::Dropped => nack.may_be_running = true,
            Settlement::Reject { .. } => nack.reject = true,
            Settlement::Ack | Settlement::Extend { .. } => {}
        }
        let Some(FailureReport { error, stack_trace, worker, may_be_running }) = self.report().cloned() else {
            return nack;
        };
        v1::SettleNack { error, stack_trace, worker, may_be_running, ..nack }
    }

    /// Returns how many leases can share a request without the server truncating the stack trace.
    pub(crate) fn leases_max(&self) -> usize {
        self.report().map_or(LEASES_MAX, |it| LEASES_MAX.min(STACK_TRACES_BYTES_MAX / it.stack_trace.len().max(1)))
    }

    fn report(&self) -> Option<&FailureReport> {
        match self {
            Settlement::Nack { report, .. } | Settlement::Reject { report } => report.as_deref(),
            Settlement::Retry { report, .. } => Some(report),
            _ => None,
        }
    }

    /// Returns the error to report when the lease no longer exists. `repeated` means that this request was a retry, so
    /// an earlier attempt may have succeeded and released the lease.
    pub(crate) fn lost(&self, repeated: bool) -> Error {
        match self {
            Settlement::Ack
            | Settlement::Nack { .. }
            | Settlement::Retry { .. }
            | Settlement::Abandon { .. }
            | Settlement::Requeue { .. }
            | Settlement::Interrupt { .. }
            | Settlement::Dropped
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
        self.core.is_equivalent(&other.core) && self.queue == other.queue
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
            Settlement::Extend { lease_timeout_ms } => self.extend(leases, *lease_timeout_ms).await,
            nack => self.nack(nack.to_nack(0, leases)).await,
        };
        if outcome.result?.is_empty() { Ok(()) } else { Err(settlement.lost(repeated || outcome.repeated)) }
    }

    async fn ack(&self, leases: Vec<v1::Lease>) -> Outcome<Vec<v1::Lease>> {
        let request = v1::AckRequest { queue: self.queue.to_string(), leases };
        self.core.call(Policy::WRITE, request).await.map(|response| response.lost)
    }

    async fn nack(&self, nack: v1::SettleNack) -> Outcome<Vec<v1::Lease>> {
        let request = v1::NackRequest {
            queue: self.queue.to_string(),
            leases: nack.leases,
            delay_ms: nack.delay_ms,
            reject: nack.reject,
            error: nack.error,
            skip_attempt_count: nack.skip_attempt_count,
            abandoned: nack.abandoned,
            may_be_running: nack.may_be_running,
            default_backoff: nack.default_backoff,
            delay_min_ms: nack.delay_min_ms,
            stack_trace: nack.stack_trace,
            worker: nack.worker,
        };
        self.core.call(Policy::WRITE, request).await.map(|response| response.lost)
    }

    async fn extend(&self, leases: Vec<v1::Lease>, lease_timeout_ms: i64) -> Outcome<Vec<v1::Lease>> {
        let queue = self.queue.to_string();
        let request = v1::ExtendRequest { queue, leases, lease_timeout_ms };
        self.core.call(Policy::WRITE, request).await.map(|response| response.lost)
    }
}
