//! Batches of recalls and reschedules. Each request becomes the command that its own call would propose.

use std::time::Duration;

use dwell_consensus::proposer::FairnessKey;
use dwell_machine::{Command, Mutation, ProducerSequence, Publish, Recall, Reply, Transact};
use dwell_pools::Share;
use dwell_proto::api::Operation;
use dwell_proto::v1;
use dwell_proto::v1::batched_mutation::Request;
use dwell_proto::v1::batched_result::Outcome;
use prost::Name;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::InventoryHandler;
use crate::admission::principal::{Principal, fairness_key};
use crate::audit::{CallAudit, Class};
use crate::auth::Requirement;
use crate::auth::requirements::PermissionRule;
use crate::broker::context::{CallContext, scoped_to};
use crate::broker::error::{Invalid, RequestError};
use crate::broker::executor::{accepted, accepted_from_durable};
use crate::broker::handlers::mutate::{command_for, response_of};
use crate::broker::validate;
use crate::status::{failure_of, overloaded};

/// The number of batched requests that a namespace executes at once. One user can have half of them.
///
/// Without a limit, the batches of a burst would advance in lockstep, and all of them could time out halfway.
pub(super) const EXECUTING_MAX: usize = 4096;
/// The longest time for which a batch waits to be executed. It leaves most of a client's timeout for the execution.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A request of a batch that has been authorized and validated.
struct Item {
    audit: CallAudit,
    /// The name of the queue, or the reason why the request was rejected.
    queue: Result<String, Status>,
    /// The request's command. For a rejected request, it only skips the sequence number.
    command: Option<Command>,
    is_durable: bool,
    /// Whether the client has cleared the target, so that the request only skips its number.
    is_withdrawn: bool,
}

impl Item {
    fn is_rejected(&self) -> bool {
        self.queue.is_err() && !self.is_withdrawn
    }
}

impl InventoryHandler {
    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), mutations = request.mutations.len()))]
    pub async fn mutate_batch(
        &self,
        call: &CallContext,
        request: v1::MutateBatchRequest,
    ) -> Result<v1::MutateBatchResponse, RequestError> {
        validate::mutation_batch(&request)?;
        let share = self.admit_batch(request.mutations.len()).await?;
        let mut items: Vec<Item> = request.mutations.into_iter().map(|mutation| self.item(call, mutation)).collect();

        // A rejected request's number is skipped only for the sake of later requests. A user without permissions thus
        // proposes nothing.
        for item in items.iter_mut().rev().take_while(|item| item.is_rejected()) {
            item.command = None;
        }
        let has_command: Vec<bool> = items.iter().map(|item| item.command.is_some()).collect();
        let mut commands: Vec<Command> = items.iter_mut().filter_map(|item| item.command.take()).collect();
        mark_pipelined(&mut commands);

        let rejected = items.iter().filter(|item| item.is_rejected()).count();
        let mut replies = Vec::with_capacity(commands.len());
        let interruption = self.executor.commit_all(commands, &mut replies).await.err().map(Status::from);
        let memory = self.reserve_results(call, &items, &replies);
        let failure = interruption.clone().or_else(|| memory.as_ref().err().cloned());
        drop(share);

        let mut replies = replies.into_iter();
        let mut results = Vec::with_capacity(items.len());
        for (item, has_command) in items.into_iter().zip(has_command) {
            let reply = if has_command { replies.next() } else { None };
            let reply = reply.ok_or_else(|| interruption.clone().map_or(RequestError::UnexpectedReply, Into::into));
            let result = self.conclude(item, reply);
            if failure.is_none() {
                results.push(result);
            }
        }

        self.pace_rejections(call, rejected).await;
        failure.map_or(Ok(v1::MutateBatchResponse { results }), |status| Err(status.into()))
    }

    /// Reserves memory for building a response that is much larger than its request. One message ID can have a
    /// thousand results, and each repeats the names of its namespace and queue.
    fn reserve_results(
        &self,
        call: &CallContext,
        items: &[Item],
        replies: &[Reply],
    ) -> Result<Option<Share<Principal>>, Status> {
        let queue_bytes = items.iter().flat_map(|item| &item.queue).map(String::len).max().unwrap_or(0);
        let result_bytes = size_of::<v1::MutationResult>() + self.namespace.name().len() + queue_bytes;

        let mut bytes = 0;
        for reply in replies {
            let Reply::Mutated { outcomes, held, .. } = reply else { continue };
            let holder_bytes = held.iter().map(|holder| holder.holding_queue.len()).max().unwrap_or(0);
            bytes += outcomes.len().saturating_sub(1) * (result_bytes + holder_bytes);
        }
        (bytes > 0).then(|| self.in_flight.reserve_response(call.principal.clone(), bytes)).transpose()
    }

    /// Waits until a batch of `count` requests may be executed. A user's batches are admitted in order.
    async fn admit_batch(&self, count: usize) -> Result<Share<FairnessKey>, Status> {
        timeout(WAIT_MAX, self.batched.wait_for(fairness_key(), count)).await.map_err(|_| {
            overloaded(format!(
                "too many recalls and reschedules in progress: this client has used its share of the namespace's \
                 limit of {EXECUTING_MAX}; make fewer calls at once, or retry with backoff"
            ))
        })
    }

    fn item(&self, call: &CallContext, mutation: v1::BatchedMutation) -> Item {
        if let Some(item) = withdrawn(call, &mutation) {
            return item;
        }

        let (audit, verdict, target, producer, mutation) = match mutation.request {
            Some(Request::Recall(request)) => {
                let (audit, verdict) = authorize(call, &request);
                (audit, verdict, request.target, request.producer, Ok(Mutation::Recall(Recall {}).into()))
            }
            Some(Request::Reschedule(request)) => {
                let (audit, verdict) = authorize(call, &request);
                (audit, verdict, request.target, request.producer, self.reschedule_mutation(request.time))
            }
            None => {
                let invalid = Invalid { field: "request".into(), problem: "must be set".into() };
                (CallAudit::default(), Ok(()), None, None, Err(invalid.into()))
            }
        };
        let is_durable = producer.as_ref().is_some_and(|producer| !producer.position.is_empty());
        let producer = validate::producer(producer);

        let prepare = || -> Result<(String, Command), RequestError> {
            verdict?;
            let mutation = mutation?;
            let named = validate::batched_target(target)?;
            Ok((named.queue.clone(), command_for(call, named, producer.clone()?, mutation)?))
        };
        match prepare() {
            Ok((queue, command)) => {
                Item { audit, queue: Ok(queue), command: Some(command), is_durable, is_withdrawn: false }
            }
            Err(error) => {
                let command = producer.ok().flatten().and_then(|producer| skip(call, producer));
                Item { audit, queue: Err(error.into()), command, is_durable, is_withdrawn: false }
            }
        }
    }

    /// Slows down a user as much as `count` rejected calls would.
    async fn pace_rejections(&self, call: &CallContext, count: usize) {
        let scheduler = self.in_flight.cpu_scheduler();
        let Some(wait) = (0..count).filter_map(|_| scheduler.refused(fairness_key(), Duration::ZERO)).max() else {
            return;
        };
        let left = call.deadline.map_or(Duration::MAX, |deadline| deadline.duration_since(Instant::now()));
        tokio::time::sleep(wait.min(left / 2)).await;
    }

    /// Returns a request's result, and completes its audit record. `reply` is ignored for a rejected request.
    fn conclude(&self, item: Item, reply: Result<Reply, RequestError>) -> v1::BatchedResult {
        let is_part = self.namespace.partition().is_some();
        let accept = if item.is_durable || is_part { accepted_from_durable } else { accepted };
        let result = match item.queue {
            // The state machine can refuse to skip the number, for example after a gap.
            Err(skipped) if item.is_withdrawn => Err(reply.and_then(accepted).err().map_or(skipped, Status::from)),
            queue => queue.and_then(|queue| Ok(response_of(&self.namespace, &queue, accept(reply?)?)?)),
        };
        let outcome = match result {
            Ok(response) => {
                item.audit.succeed(&response);
                Outcome::Response(response)
            }
            Err(status) => {
                item.audit.fail(&status);
                Outcome::Refused(failure_of(status))
            }
        };
        v1::BatchedResult { outcome: Some(outcome) }
    }
}

/// Returns the item for a request that its client has withdrawn. Skipping its number keeps an earlier attempt from
/// taking effect later, and needs the same permission as an empty transaction.
fn withdrawn(call: &CallContext, mutation: &v1::BatchedMutation) -> Option<Item> {
    let (Request::Recall(v1::RecallRequest { target, producer })
    | Request::Reschedule(v1::RescheduleRequest { target, producer, .. })) = mutation.request.as_ref()?;
    if target.is_some() || !call.caller.meets(&Requirement::AnyChange) {
        return None;
    }

    let producer = validate::producer(producer.clone()).ok().flatten()?;
    let command = skip(call, producer)?;
    let invalid = Invalid { field: "target".into(), problem: "is not set, so the request was skipped".into() };
    Some(Item {
        audit: CallAudit::default(),
        queue: Err(RequestError::from(invalid).into()),
        command: Some(command),
        is_durable: false,
        is_withdrawn: true,
    })
}

/// Authorizes a request, and starts the audit record that its own call would have.
fn authorize<O: Operation + PermissionRule + Name + 'static>(
    call: &CallContext,
    request: &O,
) -> (CallAudit, Result<(), Status>) {
    let caller = call.caller.clone().audited(O::PATH, Class::Targeted, None);
    let verdict = caller.authorize(request);
    caller.audit().begin(request, verdict.is_err());
    (caller.audit().clone(), verdict)
}

/// Returns the empty transaction that uses up a sequence number, unless the producer wants a failure to stop it.
fn skip(call: &CallContext, producer: ProducerSequence) -> Option<Command> {
    if producer.close_on_error || !producer.previous_position.is_empty() {
        return None;
    }
    let publish = Publish { messages: Vec::new(), producer: Some(producer) };
    Some(scoped_to(&call.principal, Command::Transact(Transact { acks: Vec::new(), publish }).with_digest()))
}

/// Keeps a command from skipping its predecessor's number after a restore, which would overtake that command.
fn mark_pipelined(commands: &mut [Command]) {
    let mut previous: Option<&str> = None;
    for producer in commands.iter_mut().filter_map(Command::producer_mut) {
        producer.is_pipelined = previous == Some(producer.producer_id.as_str());
        previous = Some(producer.producer_id.as_str());
    }
}
