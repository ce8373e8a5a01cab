//! Modifies stored messages. Messages selected by sequence number or message ID are modified by a single command.
//! Messages selected by a filter are processed in batches.

use bytes::Bytes;
use dwell_api::MessageStream;
use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::Consistency;
use dwell_machine::{
    Command, Mutate, MutateById, MutateMatching, Mutation, MutationOutcome, NotRedriven, ProducerSequence,
    RedriveMatching, Reply,
};
use dwell_proto::v1;
use dwell_proto::v1::target::By;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::admission::principal::{fairness_key, on_behalf_of};
use crate::broker::context::{CallContext, scoped_to};
use crate::broker::convert::MachineEnum as _;
use crate::broker::error::RequestError;
use crate::broker::executor::{Executor, accepted};
use crate::broker::handlers::deliveries::handle_of;
use crate::broker::quotas::WriteAdmission;
use crate::broker::resources::Resources;
use crate::broker::validate::{self, Named, Selected};
use crate::namespaces::namespace::Namespace;

/// The maximum number of unread progress responses. A bulk operation pauses when this buffer is full, so a slow client
/// delays only its own operation.
const RESPONSES_MAX: usize = 1;

type Responses = mpsc::Sender<Result<v1::MutationProgress, Status>>;

/// Executes requests that recall, reschedule, expire or redrive stored messages.
#[derive(Clone)]
pub struct Mutator {
    executor: Executor,
    admission: WriteAdmission,
    namespace: Namespace,
    clock: ClusterClock,
}

impl Mutator {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            admission: WriteAdmission::new(resources),
            namespace: resources.namespace.clone(),
            clock: resources.clock.clone(),
        }
    }

    /// Modifies the messages that the request identifies by sequence number or message ID.
    pub(super) async fn mutate_named(
        &self,
        CallContext { caller, principal, .. }: &CallContext,
        target: Option<v1::Target>,
        producer: Option<v1::ProducerSequence>,
        mutation: Mutation,
    ) -> Result<v1::MutationResponse, RequestError> {
        let named = validate::target(target)?;
        let producer = validate::producer(producer)?;
        let queue = named.queue.clone();
        let command = scoped_to(principal, command(named, producer, mutation, caller.recall_pattern()).with_digest());
        match self.executor.propose(command).await? {
            Reply::Mutated { outcomes, has_more, duplicate } => Ok(v1::MutationResponse {
                mutated: outcomes.into_iter().map(|outcome| mutated_of(&self.namespace, &queue, outcome)).collect(),
                has_more,
                duplicate,
            }),
            _ => Err(RequestError::UnexpectedReply),
        }
    }

    /// Modifies all messages that match a filter, reporting progress after each batch. A dry run only counts the
    /// messages.
    pub(super) fn mutate_selected(
        &self,
        call: &CallContext,
        selection: Option<v1::Selection>,
        mutation: Mutation,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let Selected { queue, filter, revoke, dry_run } = validate::selection(selection, self.clock.now_ms())?;
        let (mutation, recall_pattern) = (Some(mutation), call.caller.recall_pattern());
        let run = Run::Mutate(MutateMatching { queue, filter, revoke, cursor: Bytes::new(), mutation, recall_pattern });
        Ok(self.report(run, dry_run))
    }

    /// Redrives (requeues) all dead letters that match a filter, reporting progress after each batch. A dry run only
    /// counts the messages.
    pub(super) fn redrive_selected(
        &self,
        request: v1::RedriveMatchingRequest,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let (redrive, dry_run) = validate::redrive(request, self.clock.now_ms())?;
        Ok(self.report(Run::Redrive(redrive), dry_run))
    }

    /// Starts a bulk mutation and returns the stream of its progress reports.
    fn report(&self, run: Run, dry_run: bool) -> MessageStream<v1::MutationProgress> {
        let (responses, receiver) = mpsc::channel(RESPONSES_MAX);
        let handler = self.clone();
        self.executor.group().spawn_serving(on_behalf_of(fairness_key(), async move {
            if let Err(error) = handler.run_steps(run, dry_run, &responses).await {
                // Sending fails only if the client has disconnected.
                let _ = responses.send(Err(error.into())).await;
            }
        }));
        MessageStream::new(ReceiverStream::new(receiver))
    }

    /// Runs a bulk operation one batch at a time, until it completes or the client disconnects.
    async fn run_steps(&self, mut run: Run, dry_run: bool, responses: &Responses) -> Result<(), RequestError> {
        let (mut progress, mut unchanged) = (v1::MutationProgress::default(), 0);
        while !progress.done {
            let reply = if dry_run {
                self.count_step(run.clone()).await?
            } else {
                if matches!(run, Run::Redrive(_)) {
                    self.admission.check_redrive()?;
                }
                self.executor.propose(run.clone().into()).await?
            };
            let Reply::MutatedMatching { examined, mutated, revoked, leased, unchanged: more, not_redriven, next } =
                reply
            else {
                return Err(RequestError::UnexpectedReply);
            };
            unchanged += more;
            let NotRedriven { without_origin, queue_missing, queue_full, superseded } = not_redriven;
            progress.examined += examined;
            progress.matched += mutated + leased + without_origin + queue_missing + queue_full + superseded;
            progress.mutated += if dry_run { 0 } else { mutated };
            progress.revoked += if dry_run { 0 } else { revoked };
            progress.leased += leased;
            progress.unchanged = u64::try_from(unchanged).unwrap_or(0);
            progress.without_origin += without_origin;
            progress.queue_missing += queue_missing;
            progress.queue_full += queue_full;
            progress.superseded += superseded;
            progress.done = next.is_none();
            run.advance(next.unwrap_or_default());
            if responses.send(Ok(progress)).await.is_err() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Performs a dry run of one batch. Returns the reply that the command would produce if it were committed now.
    async fn count_step(&self, step: Run) -> Result<Reply, RequestError> {
        let permit = self.executor.read_permit(Consistency::Linearizable).await;
        let clock_ms = self.clock.now_ms();
        let counted = permit.read(move |machine, store| {
            // Use the later of the two times, because either clock may be ahead. In particular, the state machine's
            // clock advances only when log entries are applied.
            let now_ms = machine.now_ms().max(clock_ms);
            match &step {
                Run::Mutate(step) => machine.count_matching(store, step, now_ms),
                Run::Redrive(step) => machine.count_redrive(store, step, now_ms),
            }
        });
        accepted(counted.await??)
    }
}

/// The command that processes the next batch of a bulk operation.
#[derive(Clone)]
enum Run {
    Mutate(MutateMatching),
    Redrive(RedriveMatching),
}

impl Run {
    fn advance(&mut self, from: Bytes) {
        match self {
            Run::Mutate(step) => step.cursor = from,
            Run::Redrive(step) => step.cursor = from,
        }
    }
}

impl From<Run> for Command {
    fn from(run: Run) -> Command {
        match run {
            Run::Mutate(step) => Command::MutateMatching(step),
            Run::Redrive(step) => Command::RedriveMatching(step),
        }
    }
}

fn command(
    named: Named,
    producer: Option<ProducerSequence>,
    mutation: Mutation,
    recall_pattern: Option<String>,
) -> Command {
    let Named { queue, by, revoke, after, only_failed } = named;
    let mutation = Some(mutation);
    match by {
        By::Sequences(v1::Sequences { sequences }) => {
            Command::Mutate(Mutate { queue, sequences, revoke, mutation, producer, recall_pattern })
        }
        By::MessageId(message_id) => Command::MutateById(MutateById {
            queue,
            message_id,
            revoke,
            after,
            only_failed,
            mutation,
            producer,
            recall_pattern,
        }),
    }
}

fn mutated_of(namespace: &Namespace, queue: &str, (sequence, outcome): (u64, MutationOutcome)) -> v1::MutationResult {
    // If the message ID was not found, there is no sequence number from which to build a message handle.
    let handle = (sequence != 0).then(|| handle_of(namespace, queue, sequence));
    v1::MutationResult { handle, outcome: outcome.to_api().into() }
}
