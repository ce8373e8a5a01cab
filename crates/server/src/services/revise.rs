//! Changing plans for messages: named ones in one step, those that match a filter in many.

use bytes::Bytes;
use dwell_consensus::group::Consistency;
use dwell_machine::{
    Command, ProducerSequence, RedriveMatching, Reply, Revise, ReviseById, ReviseMatching, Revision, RevisionOutcome,
    Stayed,
};
use dwell_proto::v1;
use dwell_proto::v1::target::By;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::deliveries::handle_of;
use super::{Services, accepted};
use crate::asker::{Asker, on_behalf_of, party};
use crate::namespace::Namespace;
use crate::status::RequestError;
use crate::validate::{self, Named, Selected};

/// Responses waiting for the client to read them. The next step is not begun until there is room: a client that
/// does not read holds up its own revision only.
const RESPONSES_MAX: usize = 1;

type Responses = mpsc::Sender<Result<v1::ReviseProgress, Status>>;

impl Services {
    /// Revises the messages that the request names.
    pub(super) async fn revise_named(
        &self,
        asker: &Asker,
        target: Option<v1::Target>,
        producer: Option<v1::ProducerSequence>,
        revision: Revision,
    ) -> Result<v1::ReviseResponse, RequestError> {
        let named = validate::target(target)?;
        let producer = validate::producer(producer)?;
        let (queue, numbered) = (named.queue.clone(), producer.is_some());
        // Who understands numbers of revisions compares digests: under a number it needs no look whether all do.
        let command = self.of_asker(asker, command(named, producer, revision).with_digest(self.digest_format()));
        match self.propose(command).await? {
            Reply::Revised { outcomes, has_more, duplicate } => Ok(v1::ReviseResponse {
                revised: outcomes.into_iter().map(|outcome| revised_of(&self.namespace, &queue, outcome)).collect(),
                has_more,
                duplicate,
                numbered,
            }),
            _ => Err(RequestError::UnexpectedReply),
        }
    }

    /// Revises all messages that match, or in a dry run counts them, and reports after each step.
    pub(super) fn revise_selected(
        &self,
        selection: Option<v1::Selection>,
        count_only: Option<v1::Selection>,
        revision: Revision,
    ) -> Result<ReceiverStream<Result<v1::ReviseProgress, Status>>, RequestError> {
        let Selected { queue, filter, revoke, count_only } =
            validate::selection(selection, count_only, self.clock.now_ms())?;
        let revision = Some(revision);
        let run = Run::Revise(ReviseMatching { queue, filter, revoke, cursor: Bytes::new(), revision });
        Ok(self.report(run, count_only))
    }

    /// Redrives messages in the same way.
    pub(super) fn redrive_selected(
        &self,
        request: v1::RedriveMatchingRequest,
    ) -> Result<ReceiverStream<Result<v1::ReviseProgress, Status>>, RequestError> {
        let (redrive, count_only) = validate::redrive(request, self.clock.now_ms())?;
        Ok(self.report(Run::Redrive(redrive), count_only))
    }

    /// Begins a run, and reports after each of its steps.
    fn report(&self, run: Run, count_only: bool) -> ReceiverStream<Result<v1::ReviseProgress, Status>> {
        let (responses, receiver) = mpsc::channel(RESPONSES_MAX);
        let services = self.clone();
        self.group.spawn_serving(on_behalf_of(party(), async move {
            if let Err(error) = services.take_steps(run, count_only, &responses).await {
                // A client that went away has no use for the reason.
                let _ = responses.send(Err(error.into())).await;
            }
        }));
        ReceiverStream::new(receiver)
    }

    /// One step after the other, until all is done or the client is gone.
    async fn take_steps(&self, mut run: Run, count_only: bool, responses: &Responses) -> Result<(), RequestError> {
        let (mut progress, mut unchanged) = (v1::ReviseProgress::default(), 0);
        while !progress.done {
            let reply =
                if count_only { self.count_step(run.clone()).await? } else { self.propose(run.clone().into()).await? };
            let Reply::RevisedMatching { examined, revised, leased, unchanged: more, stayed, next } = reply else {
                return Err(RequestError::UnexpectedReply);
            };
            unchanged += more;
            let Stayed { without_origin, queue_missing, queue_full } = stayed;
            progress.examined += examined;
            progress.matched += revised + leased + without_origin + queue_missing + queue_full;
            progress.revised += if count_only { 0 } else { revised };
            progress.leased += leased;
            progress.unchanged = u64::try_from(unchanged).unwrap_or(0);
            progress.without_origin += without_origin;
            progress.queue_missing += queue_missing;
            progress.queue_full += queue_full;
            progress.done = next.is_none();
            run.go_on(next.unwrap_or_default());
            if responses.send(Ok(progress)).await.is_err() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// What a step would be answered, if it were committed now.
    async fn count_step(&self, step: Run) -> Result<Reply, RequestError> {
        let look = self.look(Consistency::Linearizable).await;
        let clock_ms = self.clock.now_ms();
        let counted = look.at(move |machine, store| {
            // Machine time stands still while nothing happens, and may be ahead of this node's clock.
            let now_ms = machine.now_ms().max(clock_ms);
            match &step {
                Run::Revise(step) => machine.count_matching(store, step, now_ms),
                Run::Redrive(step) => machine.count_redrive(store, step, now_ms),
            }
        });
        accepted(counted.await??)
    }
}

/// What is done to messages that match: the next step of it.
#[derive(Clone)]
enum Run {
    Revise(ReviseMatching),
    Redrive(RedriveMatching),
}

impl Run {
    fn go_on(&mut self, from: Bytes) {
        match self {
            Run::Revise(step) => step.cursor = from,
            Run::Redrive(step) => step.cursor = from,
        }
    }
}

impl From<Run> for Command {
    fn from(run: Run) -> Command {
        match run {
            Run::Revise(step) => Command::ReviseMatching(step),
            Run::Redrive(step) => Command::RedriveMatching(step),
        }
    }
}

fn command(named: Named, producer: Option<ProducerSequence>, revision: Revision) -> Command {
    let Named { queue, by, revoke, after } = named;
    let revision = Some(revision);
    match by {
        By::Sequences(v1::Sequences { sequences }) => {
            Command::Revise(Revise { queue, sequences, revoke, revision, producer })
        }
        By::MessageId(message_id) => {
            Command::ReviseById(ReviseById { queue, message_id, revoke, after, revision, producer })
        }
    }
}

fn revised_of(namespace: &Namespace, queue: &str, (sequence, outcome): (u64, RevisionOutcome)) -> v1::Revised {
    let outcome = match outcome {
        RevisionOutcome::Done => v1::RevisionOutcome::Done,
        RevisionOutcome::Leased => v1::RevisionOutcome::Leased,
        RevisionOutcome::Gone => v1::RevisionOutcome::Gone,
        RevisionOutcome::Unknown => v1::RevisionOutcome::Unknown,
        RevisionOutcome::Recalled => v1::RevisionOutcome::Recalled,
        RevisionOutcome::Acknowledged => v1::RevisionOutcome::Acknowledged,
        RevisionOutcome::Expired => v1::RevisionOutcome::Expired,
        RevisionOutcome::Discarded => v1::RevisionOutcome::Discarded,
    };
    // By a message id that nothing is known of there is no sequence either.
    let is_unknown_id = sequence == 0 && outcome == v1::RevisionOutcome::Unknown;
    let handle = (!is_unknown_id).then(|| handle_of(namespace, queue, sequence));
    v1::Revised { handle, outcome: outcome.into() }
}
