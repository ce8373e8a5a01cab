//! Modifies the messages with given sequence numbers or a given message ID, in a single command.

use dwell_machine::{
    Command, ForgetHistory, HeldMessages, Mutate, MutateById, Mutation, MutationOutcome, ProducerSequence, Reply,
};
use dwell_proto::v1;
use dwell_proto::v1::target::By;

use crate::broker::context::{CallContext, scoped_to};
use crate::broker::convert::{MachineEnum as _, signed};
use crate::broker::error::{Invalid, RequestError};
use crate::broker::executor::Executor;
use crate::broker::full_queue;
use crate::broker::handlers::deliveries::handle_of;
use crate::broker::handlers::forget;
use crate::broker::quotas::WriteAdmission;
use crate::broker::resources::Resources;
use crate::broker::validate::{self, Change, Named};
use crate::namespaces::namespace::Namespace;

/// Executes requests that recall, reschedule, expire or retry specific messages.
#[derive(Clone)]
pub struct Mutator {
    executor: Executor,
    admission: WriteAdmission,
    namespace: Namespace,
}

impl Mutator {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            admission: WriteAdmission::new(resources),
            namespace: resources.namespace.clone(),
        }
    }

    /// Modifies the messages that the request identifies by sequence number or message ID.
    pub(super) async fn mutate_named(
        &self,
        call: &CallContext,
        target: Option<v1::Target>,
        producer: Option<v1::ProducerSequence>,
        change: Change,
    ) -> Result<v1::MutationResponse, RequestError> {
        let named = match change.mutation {
            Mutation::Retry(_) => {
                self.admission.check_move()?;
                validate::retried_target(target)?
            }
            _ => validate::target(target)?,
        };
        if !matches!(change.mutation, Mutation::Recall(_)) {
            validate::keeps_history("target", named.forget_history)?;
        }
        let producer = validate::producer(producer)?;
        let queue = named.queue.clone();
        let forgotten = named.forget_history.then(|| history_of(&named));
        let mutating = self.executor.propose(command_for(call, named, producer, change)?);
        let reply = forget::around(&self.executor, &call.caller, forgotten, mutating).await;
        response_of(&self.namespace, &queue, full_queue::explained(&self.executor, &call.caller, reply).await?)
    }
}

/// Converts the reply to a mutation in `queue` to its API form.
pub(super) fn response_of(
    namespace: &Namespace,
    queue: &str,
    reply: Reply,
) -> Result<v1::MutationResponse, RequestError> {
    let Reply::Mutated { outcomes, held, due_at_ms, has_more, duplicate } = reply else {
        return Err(RequestError::UnexpectedReply);
    };
    let mutated = outcomes.into_iter().map(|outcome| mutated_of(namespace, queue, &held, outcome));
    Ok(v1::MutationResponse { mutated: mutated.collect(), has_more, duplicate, due_at_ms: signed(due_at_ms) })
}

/// Returns the command that applies `change` on behalf of the caller.
pub(super) fn command_for(
    call: &CallContext,
    named: Named,
    producer: Option<ProducerSequence>,
    change: Change,
) -> Result<Command, Invalid> {
    let command = command(named, producer, change, call.caller.recall_pattern()).with_digest();
    call.pin(scoped_to(&call.principal, command))
}

fn history_of(Named { queue, by, .. }: &Named) -> ForgetHistory {
    let jobs = ForgetHistory { queue: queue.clone(), ..Default::default() };
    match by.clone() {
        By::Sequences(v1::Sequences { sequences }) => ForgetHistory { sequences, ..jobs },
        By::MessageId(message_id) => ForgetHistory { message_id, ..jobs },
    }
}

fn command(
    named: Named,
    producer: Option<ProducerSequence>,
    Change { mutation, calendar }: Change,
    recall_pattern: Option<String>,
) -> Command {
    let Named { queue, by, revoke, after, .. } = named;
    let mutation = Some(mutation);
    match by {
        By::Sequences(v1::Sequences { sequences }) => Command::Mutate(Mutate {
            queue,
            sequences,
            revoke,
            mutation,
            calendar,
            producer,
            recall_pattern,
            ..Default::default()
        }),
        By::MessageId(message_id) => Command::MutateById(MutateById {
            queue,
            message_id,
            revoke,
            after,
            mutation,
            calendar,
            producer,
            recall_pattern,
            ..Default::default()
        }),
    }
}

fn mutated_of(
    namespace: &Namespace,
    queue: &str,
    held: &[HeldMessages],
    (sequence, outcome): (u64, MutationOutcome),
) -> v1::MutationResult {
    // If the message ID was not found, there is no sequence number from which to build a message handle.
    let handle = (sequence != 0).then(|| handle_of(namespace, queue, sequence));
    let holder = held.iter().find(|it| it.sequences.contains(&sequence));
    let holding_queue = holder.map(|it| it.holding_queue.clone()).unwrap_or_default();
    v1::MutationResult { handle, outcome: outcome.to_api().into(), holding_queue }
}
