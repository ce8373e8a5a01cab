//! Operations that inspect and mutate stored messages.

mod batch;
mod error_groups;
mod export;
mod finished_jobs;
mod history;
mod job_history;
mod search;
mod timeline;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::Consistency;
use dwell_consensus::proposer::FairnessKey;
use dwell_machine::{ExpireNow, Lookup, Mutation, Recall, Refusal, Retry};
use dwell_pools::Shares;
use dwell_proto::api::MessageStream;
use dwell_proto::v1;

use super::deliveries::stored_message_to_proto;
use super::queues::counts_to_proto;
use crate::admission::per_user_limits::PerUserLimits;
use crate::broker::context::CallContext;
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::{Executor, ReadPermit};
use crate::broker::handlers::bulk::BulkMutator;
use crate::broker::handlers::mutate::Mutator;
use crate::broker::handlers::searcher::{Purpose, Searcher};
use crate::broker::resources::Resources;
use crate::broker::validate::{self, Wanted};
use crate::namespaces::namespace::Namespace;

/// Handles requests that inspect or modify stored messages.
#[derive(Clone)]
pub struct InventoryHandler {
    executor: Executor,
    mutator: Mutator,
    bulk: BulkMutator,
    namespace: Namespace,
    in_flight: PerUserLimits,
    /// The requests of the batches that are being executed.
    batched: Shares<FairnessKey>,
    clock: ClusterClock,
}

impl InventoryHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            mutator: Mutator::new(resources),
            bulk: BulkMutator::new(resources),
            namespace: resources.namespace.clone(),
            in_flight: resources.in_flight.clone(),
            batched: Shares::new(batch::EXECUTING_MAX),
            clock: resources.clock.clone(),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = queue_of(&request.target)))]
    pub async fn recall(
        &self,
        call: &CallContext,
        request: v1::RecallRequest,
    ) -> Result<v1::MutationResponse, RequestError> {
        let mutation = Mutation::Recall(Recall {});
        self.mutator.mutate_named(call, request.target, request.producer, mutation.into()).await
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = queue_of(&request.target)))]
    pub async fn reschedule(
        &self,
        call: &CallContext,
        request: v1::RescheduleRequest,
    ) -> Result<v1::MutationResponse, RequestError> {
        let change = self.reschedule_mutation(request.time)?;
        self.mutator.mutate_named(call, request.target, request.producer, change).await
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = queue_of(&request.target)))]
    pub async fn expire_now(
        &self,
        call: &CallContext,
        request: v1::ExpireNowRequest,
    ) -> Result<v1::MutationResponse, RequestError> {
        let mutation = Mutation::ExpireNow(ExpireNow {});
        self.mutator.mutate_named(call, request.target, request.producer, mutation.into()).await
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = queue_of(&request.target)))]
    pub async fn retry(
        &self,
        call: &CallContext,
        request: v1::RetryRequest,
    ) -> Result<v1::MutationResponse, RequestError> {
        self.mutator.mutate_named(call, request.target, request.producer, Mutation::Retry(Retry {}).into()).await
    }

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = selected_queue_of(request.selection.as_ref()),
    ))]
    pub async fn retry_matching(
        &self,
        call: &CallContext,
        request: v1::RetryMatchingRequest,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        self.bulk.mutate(call, request.selection, Mutation::Retry(Retry {}))
    }

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = selected_queue_of(request.selection.as_ref()),
    ))]
    pub async fn recall_matching(
        &self,
        call: &CallContext,
        request: v1::RecallMatchingRequest,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let mutation = Mutation::Recall(Recall {});
        self.bulk.mutate(call, request.selection, mutation)
    }

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = selected_queue_of(request.selection.as_ref()),
    ))]
    pub async fn reschedule_matching(
        &self,
        call: &CallContext,
        request: v1::RescheduleMatchingRequest,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let change = self.reschedule_mutation(request.time)?;
        self.bulk.reschedule(call, request.selection, change).await
    }

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = selected_queue_of(request.selection.as_ref()),
    ))]
    pub async fn expire_matching(
        &self,
        call: &CallContext,
        request: v1::ExpireMatchingRequest,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        let mutation = Mutation::ExpireNow(ExpireNow {});
        self.bulk.mutate(call, request.selection, mutation)
    }

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = selected_queue_of(request.selection.as_ref()),
        to = %request.to_queue,
    ))]
    pub async fn move_matching(
        &self,
        call: &CallContext,
        request: v1::MoveMatchingRequest,
    ) -> Result<MessageStream<v1::MutationProgress>, RequestError> {
        self.bulk.move_messages(call, request)
    }

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = %request.queue,
        sequence = request.sequence,
    ))]
    pub async fn get_message(
        &self,
        call: &CallContext,
        request: v1::GetMessageRequest,
    ) -> Result<v1::GetMessageResponse, RequestError> {
        let wanted = validate::wanted(&request)?;
        let lookup = match &wanted {
            Wanted::Sequence(sequence) => Lookup::message(&request.queue, *sequence),
            Wanted::MessageId { message_id, after } => Lookup::messages_by_id(&request.queue, message_id, *after),
        };
        self.executor.prefetch(lookup).await;

        let permit = self.executor.message_permit(call.consistency()).await?;
        self.in_flight.check_response_memory(call.principal.clone())?;
        match wanted {
            Wanted::Sequence(sequence) => self.message_by_sequence(permit, request.queue, sequence).await,
            Wanted::MessageId { message_id, after } => {
                self.messages_by_id(permit, request.queue, message_id, after).await
            }
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn get_history(
        &self,
        call: &CallContext,
        request: v1::GetHistoryRequest,
    ) -> Result<v1::GetHistoryResponse, RequestError> {
        let _slot = self.executor.scan_slot(call.consistency()).await?;
        let permit = self.executor.read_permit(Consistency::Stale).await?;
        self.in_flight.check_response_memory(call.principal.clone())?;
        history::read(&self.executor, permit, &request).await
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn get_job_history(
        &self,
        call: &CallContext,
        request: v1::GetJobHistoryRequest,
    ) -> Result<v1::GetJobHistoryResponse, RequestError> {
        let _slot = self.executor.scan_slot(call.consistency()).await?;
        self.in_flight.check_response_memory(call.principal.clone())?;
        let v1::GetJobHistoryRequest { queue, sequence, message_id } = request;
        let request = v1::GetHistoryRequest { queue, sequence, message_id };
        let start = job_history::find_start(&self.executor, &request).await?;
        let start = start.ok_or_else(|| message_not_found(&request.queue, &format!("ID `{}`", request.message_id)))?;
        job_history::read(&self.executor, call, &self.namespace, start).await
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn list_finished_jobs(
        &self,
        call: &CallContext,
        request: v1::ListFinishedJobsRequest,
    ) -> Result<v1::ListFinishedJobsResponse, RequestError> {
        let _slot = self.executor.scan_slot(call.consistency()).await?;
        let permit = self.executor.read_permit(Consistency::Stale).await?;
        self.in_flight.check_response_memory(call.principal.clone())?;
        finished_jobs::list(&self.executor, permit, &request).await
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn list_error_groups(
        &self,
        call: &CallContext,
        request: v1::ListErrorGroupsRequest,
    ) -> Result<MessageStream<v1::ListErrorGroupsResponse>, RequestError> {
        self.in_flight.check_response_memory(call.principal.clone())?;
        let responses = error_groups::start(&self.executor, self.in_flight.searches().clone(), call, request).await?;
        Ok(call.caller.audit().follow(responses, |it| (it.groups.len(), it.done)))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn browse_messages(
        &self,
        call: &CallContext,
        request: v1::BrowseMessagesRequest,
    ) -> Result<v1::BrowseMessagesResponse, RequestError> {
        let permit = self.executor.read_permit(call.consistency()).await?;
        self.in_flight.check_response_memory(call.principal.clone())?;
        let browse = validate::browse(request, self.clock.now_ms())?;
        let queue = browse.queue.clone();
        let page = permit.read(move |machine, store| machine.browse(store, &browse)).await???;
        Ok(v1::BrowseMessagesResponse {
            messages: page
                .messages
                .into_iter()
                .map(|view| stored_message_to_proto(&self.namespace, &queue, view))
                .collect(),
            next_page_token: page.next.unwrap_or_default(),
        })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn export_messages(
        &self,
        call: &CallContext,
        request: v1::ExportMessagesRequest,
    ) -> Result<v1::ExportMessagesResponse, RequestError> {
        let permit = self.executor.read_permit(call.consistency()).await?;
        self.in_flight.check_response_memory(call.principal.clone())?;
        let filter = validate::export(&request, self.clock.now_ms())?;
        let queue = request.queue.clone();
        let cursor = request.page_token.clone();
        let page = permit.read(move |machine, store| machine.export(store, &queue, &filter, &cursor)).await???;
        let messages = page.messages.into_iter().map(|it| export::to_proto(&self.namespace, &request.queue, it));
        Ok(v1::ExportMessagesResponse { messages: messages.collect(), next_page_token: page.next.unwrap_or_default() })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn search_messages(
        &self,
        call: &CallContext,
        request: v1::SearchMessagesRequest,
    ) -> Result<MessageStream<v1::SearchProgress>, RequestError> {
        self.in_flight.check_response_memory(call.principal.clone())?;
        let (queue, filter, kind) = validate::search(request, self.clock.now_ms())?;
        let purpose = Purpose { kind, probes_content: true };
        let group = self.executor.group();
        let searcher = Searcher::start(group, self.in_flight.searches(), call, queue, filter, purpose).await?;
        let responses = search::stream(group, self.namespace.clone(), searcher);
        Ok(call.caller.audit().follow(responses, |it| (it.messages.len(), it.done)))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn forecast(
        &self,
        call: &CallContext,
        request: v1::ForecastRequest,
    ) -> Result<v1::ForecastResponse, RequestError> {
        let permit = self.executor.read_permit(call.consistency()).await?;
        let horizons_ms = validate::forecast(&request)?;
        let clock_ms = self.clock.now_ms();
        let queue = request.queue.clone();
        let (now_ms, forecast) = permit
            .read(move |machine, store| {
                // Use the later of the two times. The state machine's clock may be ahead of this node's clock. It may
                // also be behind, because it advances only when log entries are applied.
                let now_ms = machine.now_ms().max(clock_ms);
                (now_ms, machine.forecast(store, &queue, now_ms, &horizons_ms))
            })
            .await?;
        let forecast = forecast?.ok_or(Refusal::QueueNotFound { queue: request.queue })?;
        let due = forecast.due.into_iter().map(|due| v1::Due {
            horizon_ms: signed(due.horizon_ms),
            messages: due.messages,
            exact: due.exact,
            firings: due.firings,
        });
        Ok(v1::ForecastResponse {
            counts: Some(counts_to_proto(forecast.counts)),
            due: due.collect(),
            now_ms: signed(now_ms),
        })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn get_timeline(
        &self,
        call: &CallContext,
        request: v1::GetTimelineRequest,
    ) -> Result<v1::GetTimelineResponse, RequestError> {
        let _slot = self.executor.scan_slot(call.consistency()).await?;
        timeline::read(&self.executor, call, request, self.clock.now_ms()).await
    }

    async fn message_by_sequence(
        &self,
        permit: ReadPermit<'_>,
        queue: String,
        sequence: u64,
    ) -> Result<v1::GetMessageResponse, RequestError> {
        let name = queue.clone();
        let (exists, message) = permit
            .read(move |machine, store| (machine.queue(&name).is_some(), machine.message(store, &name, sequence)))
            .await?;
        if !exists {
            return Err(Refusal::QueueNotFound { queue }.into());
        }
        match message? {
            Some(view) => Ok(v1::GetMessageResponse {
                message: Some(stored_message_to_proto(&self.namespace, &queue, view)),
                ..Default::default()
            }),
            None => Err(message_not_found(&queue, &format!("sequence number {sequence}"))),
        }
    }

    async fn messages_by_id(
        &self,
        permit: ReadPermit<'_>,
        queue: String,
        message_id: String,
        after: u64,
    ) -> Result<v1::GetMessageResponse, RequestError> {
        let name = queue.clone();
        let id = message_id.clone();
        let found = permit.read(move |machine, store| machine.messages_by_id(store, &name, &id, after)).await?;
        let Some(found) = found? else { return Err(Refusal::QueueNotFound { queue }.into()) };
        let mut messages =
            found.messages.into_iter().map(|view| stored_message_to_proto(&self.namespace, &queue, view));
        match messages.next() {
            None => Err(message_not_found(&queue, &format!("ID `{message_id}`"))),
            first => {
                let additional = messages.collect();
                Ok(v1::GetMessageResponse { message: first, additional, has_more: found.has_more })
            }
        }
    }

    fn reschedule_mutation(&self, time: Option<v1::NewTime>) -> Result<validate::Change, RequestError> {
        Ok(validate::new_time(time, self.clock.now_ms())?)
    }
}

fn message_not_found(queue: &str, wanted: &str) -> RequestError {
    let message = format!("queue `{queue}` holds no message with {wanted}");
    RequestError::Status(v1::Failure::new(v1::ErrorReason::MessageNotFound, message).with("queue", queue).into())
}

fn queue_of(target: &Option<v1::Target>) -> &str {
    target.as_ref().map_or("", |target| &target.queue)
}

fn selected_queue_of(selection: Option<&v1::Selection>) -> &str {
    selection.map_or("", |selection| &selection.queue)
}
