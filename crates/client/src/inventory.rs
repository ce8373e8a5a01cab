//! What stands in a queue: seeing it without leasing it, and changing plans for it.

mod revision;
mod selection;

use std::time::Duration;

use bytes::Bytes;
use dwell_proto::v1;
use dwell_proto::v1::inventory_client::InventoryClient;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use crate::call::Policy;
use crate::client::Client;
use crate::connections::{Channel, MESSAGE_BYTES_MAX};
use crate::error::Error;
use crate::message::milliseconds;

pub use self::revision::{Revised, Revising, Revision, RevisionOutcome};
pub use self::selection::{Filter, NewTime, Selection, Target};

/// How to page through a queue.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct BrowseOptions {
    /// Messages of one page, at most 1000; a page ends early when it holds 2 MiB, or when enough was looked at for it: with
    /// a filter it may be empty, and not the last. 0, the default, means 100.
    pub page_size: u32,
    /// With the messages' bodies. Default: without.
    pub with_bodies: bool,
    /// Only messages that match. Default: all of them.
    pub filter: Filter,
}

impl BrowseOptions {
    /// See [`BrowseOptions::page_size`].
    pub fn page_size(mut self, messages: u32) -> BrowseOptions {
        self.page_size = messages;
        self
    }

    /// See [`BrowseOptions::with_bodies`].
    pub fn with_bodies(mut self, with_bodies: bool) -> BrowseOptions {
        self.with_bodies = with_bodies;
        self
    }

    /// See [`BrowseOptions::filter`].
    pub fn filter(mut self, filter: Filter) -> BrowseOptions {
        self.filter = filter;
        self
    }

    /// The state and the filter of a request. A server too old to know filters would show all: it refuses a request without
    /// a state.
    fn state_and_filter(&self, state: v1::MessageState) -> (v1::MessageState, Option<v1::Filter>) {
        let mut filter = self.filter.clone().into_proto();
        if filter == v1::Filter::default() {
            return (state, None);
        }
        if !filter.states.is_empty() {
            return (state, Some(filter));
        }
        filter.states.push(state.into());
        (v1::MessageState::Unspecified, Some(filter))
    }
}

/// Looking at what stands in a queue.
impl Client {
    /// One message by its handle, with its state and history. Errors: [`Error::NotFound`] if there is no such queue, or
    /// the message is gone or never was.
    pub async fn get_message(&self, handle: &v1::Handle) -> Result<v1::StoredMessage, Error> {
        self.core.scope.check_handle(&handle.namespace)?;
        let message = v1::GetMessageRequest {
            namespace: self.core.scope.field(),
            queue: handle.queue.clone(),
            sequence: handle.sequence,
            ..Default::default()
        };
        let outcome = self.core.call(Policy::READ, |channel| {
            let request = self.read_request(message.clone());
            async move { inventory(channel).get_message(request).await }
        });
        Ok(outcome.await.result?.message.unwrap_or_default())
    }

    /// All messages of a queue with this [`PublishMessage::message_id`](crate::PublishMessage::message_id), with their
    /// states, histories and bodies, the oldest first. It ends after an error: [`Error::NotFound`] if there is no such queue,
    /// or no message with the id, or not any more.
    pub fn messages_by_id(
        &self,
        queue: impl Into<String>,
        message_id: impl Into<String>,
    ) -> BoxStream<'static, Result<v1::StoredMessage, Error>> {
        let (client, queue, message_id) = (self.clone(), queue.into(), message_id.into());
        // The sequence after which it goes on; none after the last page.
        let pages = stream::try_unfold(Some(0), move |after| {
            let (client, queue, message_id) = (client.clone(), queue.clone(), message_id.clone());
            async move {
                let Some(after) = after else { return Ok::<_, Error>(None) };
                let request = v1::GetMessageRequest {
                    namespace: client.core.scope.field(),
                    queue,
                    message_id,
                    after,
                    ..Default::default()
                };
                let page = match client.messages_by_id_page(request).await {
                    // The rest went meanwhile.
                    Err(Error::NotFound(_)) if after > 0 => return Ok(None),
                    page => page?,
                };
                let messages: Vec<v1::StoredMessage> = page.message.into_iter().chain(page.further).collect();
                let last = messages.last().and_then(|message| message.handle.as_ref()).map(|handle| handle.sequence);
                let next = last.filter(|_| page.has_more);
                Ok(Some((stream::iter(messages.into_iter().map(Ok)), next)))
            }
        });
        pages.try_flatten().boxed()
    }

    async fn messages_by_id_page(&self, message: v1::GetMessageRequest) -> Result<v1::GetMessageResponse, Error> {
        let outcome = self.core.call(Policy::READ, |channel| {
            let request = self.read_request(message.clone());
            async move { inventory(channel).get_message(request).await }
        });
        outcome.await.result
    }

    /// One page of the messages of a queue in one state that match [`BrowseOptions::filter`]: scheduled ones by due time,
    /// ready ones in the order of delivery, leased ones by sequence. `page_token` is that of the page before; empty for the first. Errors:
    /// [`Error::NotFound`].
    pub async fn browse_page(
        &self,
        queue: impl Into<String>,
        state: v1::MessageState,
        options: &BrowseOptions,
        page_token: Bytes,
    ) -> Result<v1::BrowseMessagesResponse, Error> {
        let (state, filter) = options.state_and_filter(state);
        let message = v1::BrowseMessagesRequest {
            namespace: self.core.scope.field(),
            queue: queue.into(),
            state: state.into(),
            page_size: options.page_size,
            page_token,
            with_bodies: options.with_bodies,
            filter,
        };
        let outcome = self.core.call(Policy::READ, |channel| {
            let request = self.read_request(message.clone());
            async move { inventory(channel).browse_messages(request).await }
        });
        outcome.await.result
    }

    /// The same over all pages, each of which is asked for when the one before is used up. What comes or goes in the
    /// meantime shows or not; nothing else is missed or comes twice. It ends after an error.
    pub fn browse(
        &self,
        queue: impl Into<String>,
        state: v1::MessageState,
        options: BrowseOptions,
    ) -> BoxStream<'static, Result<v1::StoredMessage, Error>> {
        let (client, queue) = (self.clone(), queue.into());
        // The token of the next page; none after the last one.
        let pages = stream::try_unfold(Some(Bytes::new()), move |token| {
            let (client, queue, options) = (client.clone(), queue.clone(), options.clone());
            async move {
                let Some(token) = token else { return Ok::<_, Error>(None) };
                let page = client.browse_page(queue, state, &options, token).await?;
                let next = Some(page.next_page_token).filter(|token| !token.is_empty());
                Ok(Some((stream::iter(page.messages.into_iter().map(Ok)), next)))
            }
        });
        pages.try_flatten().boxed()
    }

    /// How many messages a queue holds, by state, and how many of the scheduled ones fall due within each horizon (at
    /// most 100). Its cost does not depend on how many messages there are. Errors: [`Error::NotFound`].
    pub async fn forecast(
        &self,
        queue: impl Into<String>,
        horizons: &[Duration],
    ) -> Result<v1::ForecastResponse, Error> {
        let horizons_ms = horizons.iter().copied().map(milliseconds).collect();
        let message = v1::ForecastRequest { namespace: self.core.scope.field(), queue: queue.into(), horizons_ms };
        let outcome = self.core.call(Policy::READ, |channel| {
            let request = self.read_request(message.clone());
            async move { inventory(channel).forecast(request).await }
        });
        outcome.await.result
    }
}

fn inventory(channel: Channel) -> InventoryClient<Channel> {
    InventoryClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}
