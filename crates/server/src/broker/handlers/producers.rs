//! Reading, listing and deleting producers.

use dwell_machine::{Command, DeleteProducer, Machine, Reply, StoreError, scoped_to_user, split_producer_id};
use dwell_proto::v1;
use dwell_proto::v1::get_outcome_response::Outcome;

use crate::auth::Requirement;
use crate::broker::context::{CallContext, user_of};
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::handlers::mutate::response_of;
use crate::broker::handlers::publish::{result_of, with_due_times};
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::namespaces::namespace::Namespace;

/// Handles requests about producers.
pub struct ProducersHandler {
    executor: Executor,
    namespace: Namespace,
}

impl ProducersHandler {
    pub fn new(resources: &Resources) -> Self {
        Self { executor: Executor::new(resources), namespace: resources.namespace.clone() }
    }

    #[tracing::instrument(skip_all, fields(namespace = call.caller.namespace(), producer = %request.producer_id))]
    pub async fn get_producer(
        &self,
        call: &CallContext,
        request: v1::GetProducerRequest,
    ) -> Result<v1::GetProducerResponse, RequestError> {
        validate::name("producer_id", &request.producer_id)?;
        let id = scoped_to_user(user_of(&call.principal), &request.producer_id);
        Ok(self.executor.producer(call.consistency(), id).await?.map_or(
            v1::GetProducerResponse { next_sequence: 1, oldest_sequence: 1, ..Default::default() },
            |known| v1::GetProducerResponse {
                next_sequence: known.last_sequence.saturating_add(1),
                oldest_sequence: known.oldest_sequence,
                last_seen_at_ms: signed(known.last_seen_ms),
                has_ended: known.has_ended,
                position: known.position,
            },
        ))
    }

    #[tracing::instrument(skip_all, fields(namespace = call.caller.namespace(), producer = %request.producer_id))]
    pub async fn get_outcome(
        &self,
        call: &CallContext,
        request: v1::GetOutcomeRequest,
    ) -> Result<v1::GetOutcomeResponse, RequestError> {
        validate::name("producer_id", &request.producer_id)?;
        let id = scoped_to_user(user_of(&call.principal), &request.producer_id);
        let permit = self.executor.read_permit(call.consistency()).await?;
        let reply = permit.read(move |_, store| Machine::producer_reply(store, &id, request.sequence)).await??;
        let outcome = match reply {
            None => None,
            Some(Reply::Published { results, due_times_ms, .. }) => {
                let results = results.into_iter().map(|result| v1::PublishResult {
                    original_state: 0,
                    ..result_of(&self.namespace, "", result, true)
                });
                Some(Outcome::Published(v1::PublishResponse {
                    results: with_due_times(results.collect(), &due_times_ms),
                }))
            }
            Some(Reply::Refused(refusal)) => Some(Outcome::Refusal(refusal.to_string())),
            Some(reply) => Some(Outcome::Mutated(response_of(&self.namespace, "", reply)?)),
        };
        Ok(v1::GetOutcomeResponse { outcome })
    }

    #[tracing::instrument(skip_all, fields(namespace = call.caller.namespace()))]
    pub async fn list_producers(
        &self,
        call: &CallContext,
        _request: v1::ListProducersRequest,
    ) -> Result<v1::ListProducersResponse, RequestError> {
        let caller = user_of(&call.principal).to_owned();
        let sees_all = call.caller.meets(&Requirement::Administrator);
        let listed = self.executor.read_permit(call.consistency()).await?.read(move |machine, store| {
            let mut producers = Vec::new();
            for id in machine.durable_producer_ids().filter(|id| sees_all || split_producer_id(id).0 == caller) {
                let (user, producer_id) = split_producer_id(id);
                producers.extend(machine.producer(store, id)?.map(|known| v1::DurableProducer {
                    producer_id: producer_id.to_owned(),
                    user: user.to_owned(),
                    next_sequence: known.last_sequence.saturating_add(1),
                    last_seen_at_ms: signed(known.last_seen_ms),
                    position: known.position,
                }));
            }
            Ok::<_, StoreError>(producers)
        });
        let mut producers: Vec<v1::DurableProducer> = listed.await??;
        // IDs without a user have no prefix, so they are stored between the others.
        producers.sort_by_key(|producer| !producer.user.is_empty());
        Ok(v1::ListProducersResponse { producers })
    }

    #[tracing::instrument(skip_all, fields(namespace = call.caller.namespace(), producer = %request.producer_id))]
    pub async fn delete_producer(
        &self,
        call: &CallContext,
        request: v1::DeleteProducerRequest,
    ) -> Result<v1::DeleteProducerResponse, RequestError> {
        validate::name("producer_id", &request.producer_id)?;
        let named = request.user.as_deref();
        if let Some(user) = named.filter(|user| !user.is_empty()) {
            validate::name("user", user)?;
        }
        let producer_id = scoped_to_user(named.unwrap_or(user_of(&call.principal)), &request.producer_id);
        self.executor.execute(Command::DeleteProducer(DeleteProducer { producer_id })).await?;
        Ok(v1::DeleteProducerResponse {})
    }
}
