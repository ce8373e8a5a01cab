//! Attaches consumers to queues, and ensures that they are detached even if their stream is dropped.

use std::pin::pin;
use std::time::Duration;

use dwell_consensus::raft::leadership::Leadership;
use dwell_machine::limits::CREDIT_MAX;
use dwell_machine::{Attach, Command, Detach, Lease, Reply};
use futures::future::{FusedFuture, FutureExt};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::ConsumeHandler;
use crate::admission::principal::Principal;
use crate::broker::context::scoped_to;
use crate::broker::error::RequestError;
use crate::broker::executor::accepted;

/// The pause between attempts to detach a consumer while the leader cannot reach a quorum.
const DETACH_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The result of attaching a consumer.
pub(super) struct Attached {
    pub(super) consumer: u64,
    pub(super) resumed: bool,
    pub(super) lost: Vec<Lease>,
    pub(super) on_demand: bool,
}

/// The error for a detach that may not have been applied. The consumer then keeps its leases under the next leader.
pub(super) struct LeadershipLost;

/// The reason why a consumer is detached from its stream.
#[derive(Debug, Clone, Copy)]
pub(super) enum DetachReason {
    /// The client closed the consumer. Its leased messages are requeued immediately.
    Closed,
    /// The client detached the consumer, or this node closed the stream. The consumer's unacknowledged messages do not
    /// count as failed delivery attempts.
    Graceful,
    /// The stream was disconnected, or was closed because of a client error.
    Broken {
        /// The lease token of the newest delivery that the client had started to process, or `None` if the client does
        /// not report its progress.
        started: Option<u64>,
        /// See [`Detach::unsent`].
        unsent: u64,
    },
}

/// A handle to a consumer that is attached or being attached. Dropping the handle detaches the consumer once any
/// pending attach request has completed.
pub(super) struct Attachment {
    /// The channel that tells `task` to detach the consumer. It carries the reason and the highest credit (prefetch
    /// count) that the consumer requested.
    leave: oneshot::Sender<(DetachReason, u32)>,
    highest_credit: u32,
    /// The task that attaches and later detaches the consumer. A separate task is needed because the consumer must be
    /// detached even if the stream is dropped.
    task: JoinHandle<Result<(), LeadershipLost>>,
}

impl Attachment {
    /// Tracks the highest credit (prefetch count) that the consumer has requested. This is an upper bound on the number
    /// of leases that the consumer holds when it closes.
    pub(super) fn record_credit(&mut self, credit: u32) {
        self.highest_credit = self.highest_credit.max(credit);
    }

    /// Detaches the consumer. The returned future resolves when the detach completes.
    pub(super) fn leave(self, reason: DetachReason) -> impl Future<Output = Result<(), LeadershipLost>> {
        // Ignore send errors. If the consumer was never attached, the task has already exited.
        let _ = self.leave.send((reason, self.highest_credit));
        self.task.map(|result| result.unwrap_or(Err(LeadershipLost)))
    }
}

impl ConsumeHandler {
    /// Starts attaching a consumer. Returns a handle to the consumer and a receiver for the result. If
    /// `queue_id` is set, the queue must have that ID.
    pub(super) fn attach(
        &self,
        principal: Principal,
        attach: Attach,
        queue_id: Option<u64>,
    ) -> (Attachment, oneshot::Receiver<Result<Attached, RequestError>>) {
        let (answer, outcome) = oneshot::channel();
        let (leave, leaving) = oneshot::channel();
        let highest_credit = attach.credit;
        let task = tokio::spawn(self.clone().attach_then_detach(principal, attach, queue_id, answer, leaving));
        (Attachment { leave, highest_credit, task }, outcome)
    }

    async fn attach_then_detach(
        self,
        principal: Principal,
        attach: Attach,
        queue_id: Option<u64>,
        answer: oneshot::Sender<Result<Attached, RequestError>>,
        leaving: oneshot::Receiver<(DetachReason, u32)>,
    ) -> Result<(), LeadershipLost> {
        let attachment = attach.attachment;
        let command = scoped_to(&principal, Command::Attach(attach)).pinned_to(queue_id);
        let mut attaching = pin!(self.executor.group().proposer.propose(command).fuse());
        let outcome = self.executor.in_tenure(&mut attaching).await.and_then(accepted);
        let term = self.executor.group().leadership.borrow().term;
        let (consumer, resumed) = match outcome {
            Ok(Reply::Attached { consumer, resumed, lost, on_demand }) => {
                let _ = answer.send(Ok(Attached { consumer, resumed, lost, on_demand }));
                (consumer, resumed)
            }
            outcome => {
                let _ = answer.send(Err(outcome.err().unwrap_or(RequestError::UnexpectedReply)));
                // The attach command may still be applied after the stream has stopped waiting for it. In that case,
                // undo it by detaching the consumer.
                if attaching.is_terminated() {
                    return Ok(());
                }
                let Ok(Reply::Attached { consumer, resumed, .. }) = attaching.await else { return Ok(()) };
                (consumer, resumed)
            }
        };
        let detach = Detach { consumer, attachment, ..Detach::default() };
        let (reason, credit) = leaving.await.unwrap_or((DetachReason::Broken { started: None, unsent: 0 }, 0));
        let detach = match reason {
            DetachReason::Closed => Detach { close: true, in_order: true, ..detach },
            DetachReason::Graceful => Detach { in_order: true, ..detach },
            DetachReason::Broken { started, unsent } => Detach { started, unsent, ..detach },
        };
        // A consumer that reconnected may hold more leases than its current credit allows, because it may have had more
        // credit on its previous stream.
        let held_max = if resumed { CREDIT_MAX } else { credit };
        let returned_max = if detach.close { held_max as usize } else { 0 };
        self.detach(detach, returned_max, term).await
    }

    /// Detaches a consumer that was attached in Raft term `term` or earlier. Retries until the command succeeds or
    /// leadership changes.
    ///
    /// A leader without a quorum rejects the command but may recover within the same term. Without a retry, that leader
    /// would keep leasing messages to a consumer that has no stream. No retry is needed after an election, because a
    /// new leader detaches all consumers.
    async fn detach(&self, detach: Detach, returned_max: usize, term: u64) -> Result<(), LeadershipLost> {
        let mut leadership = self.executor.group().leadership.clone();
        let own_id = self.executor.group().node_id;
        let is_another = |now: &Leadership| {
            now.term != term || now.leader.as_ref().is_some_and(|(leader_id, _)| *leader_id != own_id)
        };
        while self
            .executor
            .group()
            .proposer
            .propose_with_lease_weight(Command::Detach(detach.clone()), returned_max)
            .await
            .is_err()
        {
            // If the Raft group has stopped, `wait_for` returns an error, which also ends the wait.
            if tokio::time::timeout(DETACH_RETRY_PAUSE, leadership.wait_for(is_another)).await.is_ok() {
                return Err(LeadershipLost);
            }
        }
        Ok(())
    }
}
