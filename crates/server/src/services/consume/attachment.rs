//! Attaching consumers, and detaching them whatever happens.

use std::pin::pin;
use std::time::Duration;

use dwell_consensus::group::Consistency;
use dwell_consensus::leadership::Leadership;
use dwell_machine::limits::CREDIT_MAX;
use dwell_machine::{Attach, Command, Detach, Lease, Refusal, Reply};
use futures::future::{FusedFuture, FutureExt};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::super::{Services, accepted};
use crate::asker::Asker;
use crate::status::RequestError;

/// Between attempts to detach a consumer while the leader cannot reach the others.
const DETACH_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How a consumer is attached.
pub(super) struct Attached {
    pub(super) consumer: u64,
    pub(super) resumed: bool,
    pub(super) lost: Vec<Lease>,
}

/// How a consumer parts with its stream.
#[derive(Debug, Clone, Copy)]
pub(super) enum Parting {
    /// Its client closes it: what it holds returns at once.
    Closed,
    /// Its client takes it off the stream, or this node ends the stream: nobody has failed over what it holds.
    InOrder,
    /// The stream broke, or ended by the client's fault.
    Broken {
        /// The newest token that the client had begun to work on, if it tells.
        begun: Option<u64>,
    },
}

/// A consumer that is attached, or about to be. Dropping it detaches it, then or as soon as it is attached.
pub(super) struct Attachment {
    /// With the highest credit.
    leave: oneshot::Sender<(Parting, u32)>,
    highest_credit: u32,
    /// Attaches the consumer, and detaches it. Of its own: it has to be done also if the stream is gone.
    keeper: JoinHandle<()>,
}

impl Attachment {
    /// Notes a credit that it asks for: it may hold so much when it closes.
    pub(super) fn note_credit(&mut self, credit: u32) {
        self.highest_credit = self.highest_credit.max(credit);
    }

    /// Detaches it, and resolves when that is done.
    pub(super) fn leave(self, parting: Parting) -> impl Future<Output = ()> {
        // The keeper is gone if the consumer was never attached.
        let _ = self.leave.send((parting, self.highest_credit));
        self.keeper.map(drop)
    }
}

impl Services {
    /// The rules by which consumers are attached: those of before, while a member may not know others.
    pub(super) fn attach_rules(&self) -> u32 {
        let alike = Command::Attach(Attach { rules: Attach::RULES, ..Attach::default() });
        if self.group.proposer.is_understood(&alike) { Attach::RULES } else { 0 }
    }

    /// A consumer's priority; 0 while a member may not know what it is.
    pub(super) fn known_priority(&self, priority: i32) -> i32 {
        let alike = Command::Attach(Attach { priority, ..Attach::default() });
        if self.group.proposer.is_understood(&alike) { priority } else { 0 }
    }

    /// Attaches a consumer, and tells how. `kept_by`: the keeper that its queue must have, if it is not empty.
    pub(super) fn attach(
        &self,
        asker: Asker,
        attach: Attach,
        kept_by: String,
    ) -> (Attachment, oneshot::Receiver<Result<Attached, RequestError>>) {
        let (answer, outcome) = oneshot::channel();
        let (leave, leaving) = oneshot::channel();
        let highest_credit = attach.credit;
        let keeper = tokio::spawn(self.clone().keep(asker, attach, kept_by, answer, leaving));
        (Attachment { leave, highest_credit, keeper }, outcome)
    }

    /// Errors: the queue that had this keeper has gone, whether or not another one has its name.
    async fn check_keeper(&self, queue: &str, kept_by: String) -> Result<(), RequestError> {
        if kept_by.is_empty() {
            return Ok(());
        }
        let name = queue.to_owned();
        let is_kept =
            self.group.read(Consistency::Linearizable, move |machine| machine.keeper_of(&name) == Some(&kept_by));
        if is_kept.await? { Ok(()) } else { Err(Refusal::QueueNotFound { queue: queue.to_owned() }.into()) }
    }

    async fn keep(
        self,
        asker: Asker,
        attach: Attach,
        kept_by: String,
        answer: oneshot::Sender<Result<Attached, RequestError>>,
        leaving: oneshot::Receiver<(Parting, u32)>,
    ) {
        // Boxed: each consumer has room for all that is not.
        if let Err(error) = Box::pin(self.check_keeper(&attach.queue, kept_by)).await {
            let _ = answer.send(Err(error));
            return;
        }
        let Attach { attachment, rules, .. } = attach;
        let command = self.of_asker(&asker, Command::Attach(attach));
        let mut attaching = pin!(self.group.proposer.propose(command).fuse());
        let outcome = self.in_tenure(&mut attaching).await.and_then(accepted);
        let term = self.group.leadership.borrow().term;
        let (consumer, resumed) = match outcome {
            Ok(Reply::Attached { consumer, resumed, lost }) => {
                let _ = answer.send(Ok(Attached { consumer, resumed, lost }));
                (consumer, resumed)
            }
            outcome => {
                let _ = answer.send(Err(outcome.err().unwrap_or(RequestError::UnexpectedReply)));
                // Nobody waits for it any more, but it may come about yet.
                if attaching.is_terminated() {
                    return;
                }
                let Ok(Reply::Attached { consumer, resumed, .. }) = attaching.await else { return };
                (consumer, resumed)
            }
        };
        let detach = Detach { consumer, attachment, ..Detach::default() };
        let (parting, credit) = leaving.await.unwrap_or((Parting::Broken { begun: None }, 0));
        let detach = match parting {
            Parting::Closed => Detach { close: true, in_order: rules > 0, ..detach },
            Parting::InOrder => Detach { in_order: rules > 0, ..detach },
            Parting::Broken { begun } => Detach { begun: begun.filter(|_| rules > 0), ..detach },
        };
        // One that was resumed may hold what a higher credit has brought it.
        let held_max = if resumed { CREDIT_MAX } else { credit };
        let returned_max = if detach.close { held_max as usize } else { 0 };
        self.detach(detach, returned_max, term).await;
    }

    /// Detaches a consumer that was attached by the term `term`. A leader that cannot reach the others refuses that, and
    /// may lead on in the same term when it can again: then it would send to nobody what falls to the consumer. Every
    /// other leadership begins with detaching all.
    async fn detach(&self, detach: Detach, returned_max: usize, term: u64) {
        let mut leadership = self.group.leadership.clone();
        let own_id = self.group.node_id;
        let is_another = |now: &Leadership| {
            now.term != term || now.leader.as_ref().is_some_and(|(leader_id, _)| *leader_id != own_id)
        };
        while self.group.proposer.propose_ending(Command::Detach(detach.clone()), returned_max).await.is_err() {
            // An error means that the group has stopped.
            if tokio::time::timeout(DETACH_RETRY_PAUSE, leadership.wait_for(is_another)).await.is_ok() {
                return;
            }
        }
    }
}
