//! `dwell.v1.Queues`.

use dwell_consensus::group::Consistency;
use dwell_machine::{Command, Counts, DeclareQueue, DeleteQueue, Inspector, Keeper, QueueView, Refusal, Reply, Totals};
use dwell_proto::v1;
use tonic::{Request, Response, Status};

use super::messages::asker_of;
use super::problems::inspected;
use super::settings::settings_of;
use super::{Page, Services, after, consistency, signed};
use crate::asker::Asker;
use crate::status::RequestError;
use crate::validate;

#[tonic::async_trait]
impl v1::queues_server::Queues for Services {
    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn declare_queue(
        &self,
        request: Request<v1::DeclareQueueRequest>,
    ) -> Result<Response<v1::DeclareQueueResponse>, Status> {
        let asker = asker_of(&request);
        Ok(Response::new(self.declare(&asker, request.into_inner()).await?))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn update_queue(
        &self,
        request: Request<v1::UpdateQueueRequest>,
    ) -> Result<Response<v1::UpdateQueueResponse>, Status> {
        let command = validate::update_queue(request.into_inner()).map_err(RequestError::from)?;
        let queue = command.queue.clone();
        self.done(Command::UpdateQueue(command)).await?;
        Ok(Response::new(v1::UpdateQueueResponse { warnings: self.warnings_of_queue(queue).await? }))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn delete_queue(
        &self,
        request: Request<v1::DeleteQueueRequest>,
    ) -> Result<Response<v1::DeleteQueueResponse>, Status> {
        let request = request.into_inner();
        Ok(Response::new(self.delete(request).await?))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    async fn list_queues(
        &self,
        request: Request<v1::ListQueuesRequest>,
    ) -> Result<Response<v1::ListQueuesResponse>, Status> {
        let consistency = consistency(request.metadata());
        Ok(Response::new(self.list(consistency, request.into_inner()).await?))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn describe_queue(
        &self,
        request: Request<v1::DescribeQueueRequest>,
    ) -> Result<Response<v1::DescribeQueueResponse>, Status> {
        let consistency = consistency(request.metadata());
        let request = request.into_inner();
        let queue = self.describe(consistency, request.queue).await?;
        let problems = self.warnings_of_queue(queue.name.clone()).await?;
        Ok(Response::new(v1::DescribeQueueResponse { queue: Some(queue_of((queue, problems))) }))
    }
}

impl Services {
    async fn declare(
        &self,
        asker: &Asker,
        request: v1::DeclareQueueRequest,
    ) -> Result<v1::DeclareQueueResponse, RequestError> {
        validate::name("queue", &request.queue)?;
        let settings = validate::queue_settings(request.settings)?;
        validate::declared_with(&request.declared_with)?;
        let (queue, declared_with) = (request.queue.clone(), request.declared_with);
        let command = DeclareQueue { queue, settings, declared_with, ..Default::default() };
        let command = self.of_asker(asker, self.understood(Command::DeclareQueue(command)));
        let Reply::QueueDeclared { created } = self.propose_queue(command, request.queue.clone()).await? else {
            return Err(RequestError::UnexpectedReply);
        };
        Ok(v1::DeclareQueueResponse { created, warnings: self.warnings_of_queue(request.queue).await? })
    }

    async fn warnings_of_queue(&self, queue: String) -> Result<Vec<String>, RequestError> {
        self.warnings(move |machine, inspector| Some(inspector.queue(&machine.queue(&queue)?))).await
    }

    async fn delete(&self, request: v1::DeleteQueueRequest) -> Result<v1::DeleteQueueResponse, RequestError> {
        validate::name("queue", &request.queue)?;
        let v1::DeleteQueueRequest { queue, if_empty, if_unused, ignore_leased, .. } = request;
        let if_none_waits = if_empty && ignore_leased;
        let command = DeleteQueue { queue, if_empty: if_empty && !ignore_leased, if_unused, if_none_waits };
        match self.propose(Command::DeleteQueue(command)).await? {
            Reply::QueueDeleted { messages } => Ok(v1::DeleteQueueResponse { messages }),
            _ => Err(RequestError::UnexpectedReply),
        }
    }

    async fn list(
        &self,
        consistency: Consistency,
        request: v1::ListQueuesRequest,
    ) -> Result<v1::ListQueuesResponse, RequestError> {
        let page_size = validate::page_size(request.page_size)?;
        let after = after(request.page_token);
        let queues = self
            .look(consistency)
            .await
            .at(move |machine, _| {
                let mut inspector = Inspector::new(machine);
                let queues = machine.queues(&request.prefix, after.as_deref(), page_size + 1);
                inspected(queues, |queue| inspector.queue(queue))
            })
            .await?;
        let page = Page::of(queues, page_size);
        Ok(v1::ListQueuesResponse {
            next_page_token: page.last().map(|(queue, _)| queue.name.clone()).unwrap_or_default(),
            queues: page.items.into_iter().map(queue_of).collect(),
        })
    }

    pub(super) async fn describe(&self, consistency: Consistency, queue: String) -> Result<QueueView, RequestError> {
        validate::name("queue", &queue)?;
        let name = queue.clone();
        let view = self.group.read(consistency, move |machine| machine.queue(&name)).await?;
        view.ok_or_else(|| Refusal::QueueNotFound { queue }.into())
    }
}

fn queue_of((queue, problems): (QueueView, Vec<String>)) -> v1::Queue {
    let keeper = match queue.keeper {
        None => v1::Keeper::Unspecified,
        Some(Keeper::Attached) => v1::Keeper::Attached,
        Some(Keeper::Away) => v1::Keeper::Away,
    };
    v1::Queue {
        is_holding_queue: queue.is_holding_queue(),
        name: queue.name,
        settings: Some(settings_of(queue.settings)),
        counts: Some(counts_of(queue.counts)),
        consumers: u32::try_from(queue.consumers).unwrap_or(u32::MAX),
        created_at_ms: signed(queue.created_at_ms),
        totals: Some(totals_of(queue.totals)),
        problems,
        owner: queue.owner,
        declared_with: queue.declared_with,
        keeper: keeper.into(),
    }
}

/// A queue's counts as the API shows them.
pub(super) fn counts_of(counts: Counts) -> v1::QueueCounts {
    v1::QueueCounts { scheduled: counts.scheduled, ready: counts.ready, leased: counts.leased, bytes: counts.bytes }
}

fn totals_of(totals: Totals) -> v1::QueueTotals {
    v1::QueueTotals {
        published: totals.published,
        delivered: totals.delivered,
        acknowledged: totals.acknowledged,
        returned: totals.returned,
        expired: totals.expired,
        exhausted: totals.exhausted,
        rejected: totals.rejected,
        overflowed: totals.overflowed,
        recalled: totals.recalled,
        dead_lettered: totals.dead_lettered,
        refused: totals.refused,
        deduplicated: totals.deduplicated,
        dead_letters_lost: totals.dead_letters_lost,
        given_back: totals.given_back,
        redriven: totals.redriven,
        passed_on: totals.passed_on,
        unroutable: totals.unroutable,
    }
}
