//! Reports a queue's consumers and recent statistics.

use dwell_machine::{ConsumerView, Refusal};
use dwell_proto::v1;

use super::QueuesHandler;
use crate::broker::context::CallContext;
use crate::broker::convert::MachineEnum as _;
use crate::broker::error::RequestError;
use crate::broker::page::{Page, after, invalid_token};
use crate::broker::validate;

impl QueuesHandler {
    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn list_consumers(
        &self,
        call: &CallContext,
        request: v1::ListConsumersRequest,
    ) -> Result<v1::ListConsumersResponse, RequestError> {
        validate::name("queue", &request.queue)?;
        let page_size = validate::page_size(request.page_size)?;
        let queue = request.queue.clone();
        let after =
            after(request.page_token).map_or(Ok(0), |token| token.parse::<u64>()).map_err(|_| invalid_token())?;
        let permit = self.executor.read_permit(call.consistency()).await?;
        let consumers = permit.read(move |machine, _| machine.consumers(&queue, after, page_size + 1)).await?;
        let page = Page::new(consumers.ok_or(Refusal::QueueNotFound { queue: request.queue })?, page_size);
        Ok(v1::ListConsumersResponse {
            next_page_token: page.last().map(|last| last.key.to_string()).unwrap_or_default(),
            consumers: page.items.into_iter().map(consumer_of).collect(),
        })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn get_queue_samples(
        &self,
        call: &CallContext,
        request: v1::GetQueueSamplesRequest,
    ) -> Result<v1::GetQueueSamplesResponse, RequestError> {
        let vitals = self.vitals(call.consistency(), request.queue).await?;
        Ok(v1::GetQueueSamplesResponse { samples: self.monitor.samples(self.executor.group(), &vitals) })
    }
}

fn consumer_of(consumer: ConsumerView) -> v1::QueueConsumer {
    let ConsumerView { consumer_id, worker, address, user, state, leases, credit, .. } = consumer;
    v1::QueueConsumer { consumer_id, worker, address, user, state: state.to_api().into(), leases, credit }
}
