//! Unary RPCs for acks, nacks and lease extensions.

use dwell_machine::{Command, Reply};
use dwell_proto::v1;
use tonic::Status;

use crate::broker::context::CallContext;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::handlers::deliveries::leases_of;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::namespaces::namespace::Namespace;
use crate::telemetry::traces::Traces;

/// Handles acks, nacks and lease extensions that are sent as unary RPCs.
#[derive(Clone)]
pub struct LeasesHandler {
    executor: Executor,
    namespace: Namespace,
    traces: Traces,
}

impl LeasesHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            namespace: resources.namespace.clone(),
            traces: resources.traces.clone(),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn ack(&self, _: &CallContext, request: v1::AckRequest) -> Result<v1::AckResponse, RequestError> {
        let command = validate::ack(request.queue, request.leases)?;
        let lost = self.settle(Command::Ack(command)).await?;
        Ok(v1::AckResponse { lost })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn nack(&self, _: &CallContext, request: v1::NackRequest) -> Result<v1::NackResponse, RequestError> {
        let nack = v1::SettleNack {
            request_id: 0,
            leases: request.leases,
            delay_ms: request.delay_ms,
            reject: request.reject,
            error: request.error,
            skip_attempt_count: request.skip_attempt_count,
            abandoned: request.abandoned,
            default_backoff: request.default_backoff,
            delay_min_ms: request.delay_min_ms,
            may_be_running: request.may_be_running,
            stack_trace: request.stack_trace,
            worker: request.worker,
        };
        let command = validate::nack(request.queue, nack)?;
        let lost = self.settle(Command::Nack(command)).await?;
        Ok(v1::NackResponse { lost })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn extend(
        &self,
        _: &CallContext,
        request: v1::ExtendRequest,
    ) -> Result<v1::ExtendResponse, RequestError> {
        let command = validate::extend(request.queue, request.leases, request.lease_timeout_ms)?;
        let lost = self.settle(Command::Extend(command)).await?;
        Ok(v1::ExtendResponse { lost })
    }

    async fn settle(&self, command: Command) -> Result<Vec<v1::Lease>, Status> {
        let settling = self.traces.start_settlement(self.executor.group().group_id, &command);
        let lost = match self.executor.propose(command).await {
            Ok(Reply::Settled { lost }) => Ok(leases_of(lost)),
            Ok(_) => Err(RequestError::UnexpectedReply.into()),
            Err(error) => Err(error.into()),
        };
        if let Some(settling) = settling {
            settling.answered(lost.as_deref());
        }
        lost
    }
}
