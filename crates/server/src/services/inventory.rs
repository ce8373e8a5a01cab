//! `dwell.v1.Inventory`; revising stands in a file of its own.

use dwell_machine::{ExpireNow, Recall, Refusal, Revision};
use dwell_proto::v1;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::deliveries::stored_message_of;
use super::look::Look;
use super::messages::asker_of;
use super::queues::counts_of;
use super::{Services, consistency, signed};
use crate::status::RequestError;
use crate::validate::{self, Wanted};

type Progress = ReceiverStream<Result<v1::ReviseProgress, Status>>;

#[tonic::async_trait]
impl v1::inventory_server::Inventory for Services {
    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = queue_of(&request.get_ref().target)))]
    async fn recall(&self, request: Request<v1::RecallRequest>) -> Result<Response<v1::ReviseResponse>, Status> {
        let asker = asker_of(&request);
        let request = request.into_inner();
        let revision = Revision::Recall(Recall {});
        Ok(Response::new(self.revise_named(&asker, request.target, request.producer, revision).await?))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = queue_of(&request.get_ref().target)))]
    async fn reschedule(
        &self,
        request: Request<v1::RescheduleRequest>,
    ) -> Result<Response<v1::ReviseResponse>, Status> {
        let asker = asker_of(&request);
        let request = request.into_inner();
        let revision = self.reschedule_revision(request.time)?;
        Ok(Response::new(self.revise_named(&asker, request.target, request.producer, revision).await?))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = queue_of(&request.get_ref().target)))]
    async fn expire_now(&self, request: Request<v1::ExpireNowRequest>) -> Result<Response<v1::ReviseResponse>, Status> {
        let asker = asker_of(&request);
        let request = request.into_inner();
        let revision = Revision::ExpireNow(ExpireNow {});
        Ok(Response::new(self.revise_named(&asker, request.target, request.producer, revision).await?))
    }

    type RecallMatchingStream = Progress;

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = selected_queue_of(&request.get_ref().selection, &request.get_ref().count_only),
    ))]
    async fn recall_matching(&self, request: Request<v1::RecallMatchingRequest>) -> Result<Response<Progress>, Status> {
        let request = request.into_inner();
        let revision = Revision::Recall(Recall {});
        Ok(Response::new(self.revise_selected(request.selection, request.count_only, revision)?))
    }

    type RescheduleMatchingStream = Progress;

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = selected_queue_of(&request.get_ref().selection, &request.get_ref().count_only),
    ))]
    async fn reschedule_matching(
        &self,
        request: Request<v1::RescheduleMatchingRequest>,
    ) -> Result<Response<Progress>, Status> {
        let request = request.into_inner();
        let revision = self.reschedule_revision(request.time)?;
        Ok(Response::new(self.revise_selected(request.selection, request.count_only, revision)?))
    }

    type ExpireMatchingStream = Progress;

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = selected_queue_of(&request.get_ref().selection, &request.get_ref().count_only),
    ))]
    async fn expire_matching(&self, request: Request<v1::ExpireMatchingRequest>) -> Result<Response<Progress>, Status> {
        let request = request.into_inner();
        let revision = Revision::ExpireNow(ExpireNow {});
        Ok(Response::new(self.revise_selected(request.selection, request.count_only, revision)?))
    }

    type RedriveMatchingStream = Progress;

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = selected_queue_of(&request.get_ref().selection, &request.get_ref().count_only),
        to = %request.get_ref().to_queue,
    ))]
    async fn redrive_matching(
        &self,
        request: Request<v1::RedriveMatchingRequest>,
    ) -> Result<Response<Progress>, Status> {
        Ok(Response::new(self.redrive_selected(request.into_inner())?))
    }

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queue = %request.get_ref().queue,
        sequence = request.get_ref().sequence,
    ))]
    async fn get_message(
        &self,
        request: Request<v1::GetMessageRequest>,
    ) -> Result<Response<v1::GetMessageResponse>, Status> {
        let look = self.look(consistency(request.metadata())).await;
        self.under_way.check_room(asker_of(&request))?;
        Ok(Response::new(self.stored_messages(look, request.into_inner()).await?))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn browse_messages(
        &self,
        request: Request<v1::BrowseMessagesRequest>,
    ) -> Result<Response<v1::BrowseMessagesResponse>, Status> {
        let look = self.look(consistency(request.metadata())).await;
        self.under_way.check_room(asker_of(&request))?;
        Ok(Response::new(self.page_of_messages(look, request.into_inner()).await?))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn forecast(&self, request: Request<v1::ForecastRequest>) -> Result<Response<v1::ForecastResponse>, Status> {
        let look = self.look(consistency(request.metadata())).await;
        Ok(Response::new(self.forecast_of(look, request.into_inner()).await?))
    }
}

impl Services {
    async fn stored_messages(
        &self,
        look: Look<'_>,
        request: v1::GetMessageRequest,
    ) -> Result<v1::GetMessageResponse, RequestError> {
        match validate::wanted(&request)? {
            Wanted::Sequence(sequence) => self.message_by_sequence(look, request.queue, sequence).await,
            Wanted::MessageId { message_id, after } => {
                self.messages_by_id(look, request.queue, message_id, after).await
            }
        }
    }

    async fn message_by_sequence(
        &self,
        look: Look<'_>,
        queue: String,
        sequence: u64,
    ) -> Result<v1::GetMessageResponse, RequestError> {
        let name = queue.clone();
        let (exists, message) = look
            .at(move |machine, store| (machine.queue(&name).is_some(), machine.message(store, &name, sequence)))
            .await?;
        if !exists {
            return Err(Refusal::QueueNotFound { queue }.into());
        }
        match message? {
            Some(view) => Ok(v1::GetMessageResponse {
                message: Some(stored_message_of(&self.namespace, &queue, view)),
                ..Default::default()
            }),
            None => Err(RequestError::MessageNotFound { queue, sequence }),
        }
    }

    async fn messages_by_id(
        &self,
        look: Look<'_>,
        queue: String,
        message_id: String,
        after: u64,
    ) -> Result<v1::GetMessageResponse, RequestError> {
        let (name, id) = (queue.clone(), message_id.clone());
        let found = look.at(move |machine, store| machine.messages_by_id(store, &name, &id, after)).await?;
        let Some(found) = found? else { return Err(Refusal::QueueNotFound { queue }.into()) };
        let mut messages = found.messages.into_iter().map(|view| stored_message_of(&self.namespace, &queue, view));
        match messages.next() {
            None => Err(RequestError::MessageIdNotFound { queue, message_id }),
            first => {
                let further = messages.collect();
                Ok(v1::GetMessageResponse { message: first, further, has_more: found.has_more })
            }
        }
    }

    async fn page_of_messages(
        &self,
        look: Look<'_>,
        request: v1::BrowseMessagesRequest,
    ) -> Result<v1::BrowseMessagesResponse, RequestError> {
        let browse = validate::browse(request, self.clock.now_ms())?;
        let queue = browse.queue.clone();
        let page = look.at(move |machine, store| machine.browse(store, &browse)).await???;
        Ok(v1::BrowseMessagesResponse {
            messages: page.messages.into_iter().map(|view| stored_message_of(&self.namespace, &queue, view)).collect(),
            next_page_token: page.next.unwrap_or_default(),
        })
    }

    async fn forecast_of(
        &self,
        look: Look<'_>,
        request: v1::ForecastRequest,
    ) -> Result<v1::ForecastResponse, RequestError> {
        let horizons_ms = validate::forecast(&request)?;
        let clock_ms = self.clock.now_ms();
        let queue = request.queue.clone();
        let (now_ms, forecast) = look
            .at(move |machine, store| {
                // Machine time stands still while nothing happens, and may be ahead of this node's clock.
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
            counts: Some(counts_of(forecast.counts)),
            due: due.collect(),
            now_ms: signed(now_ms),
        })
    }

    fn reschedule_revision(&self, time: Option<v1::NewTime>) -> Result<Revision, RequestError> {
        Ok(Revision::Reschedule(validate::new_time(time, self.clock.now_ms())?))
    }
}

fn queue_of(target: &Option<v1::Target>) -> &str {
    target.as_ref().map_or("", |target| &target.queue)
}

fn selected_queue_of<'a>(selection: &'a Option<v1::Selection>, counted: &'a Option<v1::Selection>) -> &'a str {
    selection.as_ref().or(counted.as_ref()).map_or("", |selection| &selection.queue)
}
