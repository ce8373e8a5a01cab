//! Operations that inspect and modify stored messages without leasing them.

mod batcher;
mod failures;
mod history;
mod mutation;
mod search;
mod selection;

use std::time::Duration;

use bytes::Bytes;
use dwell_proto::v1;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use crate::client::Client;
use crate::types::error::Error;
use crate::types::message::milliseconds;

pub(crate) use self::batcher::MutationBatcher;
pub use self::mutation::{BulkMutation, Mutation, MutationResult};
pub use self::selection::{Filter, NewTime, Selection, Target};

/// Options for browsing a queue.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct BrowseOptions {
    /// The maximum number of messages per page, up to 1000. If 0 (the default), the page size is 100.
    ///
    /// A page ends early if it reaches 2 MiB or if the server reaches its scan limit. With a filter, a page can
    /// therefore be empty even though more results follow.
    pub page_size: u32,
    /// Whether to include message bodies. If `false`, every body is empty. Defaults to `true`.
    pub with_bodies: bool,
    /// The filter that messages must match. By default, all messages match.
    pub filter: Filter,
}

impl Default for BrowseOptions {
    fn default() -> BrowseOptions {
        BrowseOptions { page_size: 0, with_bodies: true, filter: Filter::default() }
    }
}

impl BrowseOptions {
    /// Sets [`BrowseOptions::page_size`].
    pub fn page_size(mut self, messages: u32) -> BrowseOptions {
        self.page_size = messages;
        self
    }

    /// Sets [`BrowseOptions::with_bodies`].
    pub fn with_bodies(mut self, with_bodies: bool) -> BrowseOptions {
        self.with_bodies = with_bodies;
        self
    }

    /// Sets [`BrowseOptions::filter`].
    pub fn filter(mut self, filter: Filter) -> BrowseOptions {
        self.filter = filter;
        self
    }
}

/// Options for [`Client::timeline`].
#[derive(Debug, Clone, Default)]
pub struct TimelineOptions {
    queue: String,
    from_ms: Option<i64>,
    unit: v1::CalendarUnit,
    time_zone: String,
}

impl TimelineOptions {
    /// Selects one queue. By default, the timeline covers all queues that the user can list.
    pub fn queue(mut self, queue: impl Into<String>) -> TimelineOptions {
        self.queue = queue.into();
        self
    }

    /// Sets the start of the range, in milliseconds since the Unix epoch. Defaults to the current cluster time.
    pub fn start_at_ms(mut self, at_ms: i64) -> TimelineOptions {
        self.from_ms = Some(at_ms);
        self
    }

    /// Sets the length of a bucket. By default, the server chooses one that suits the span.
    pub fn unit(mut self, unit: v1::CalendarUnit) -> TimelineOptions {
        self.unit = unit;
        self
    }

    /// Sets the IANA name of the time zone in which buckets start. Defaults to `UTC`.
    pub fn time_zone(mut self, time_zone: impl Into<String>) -> TimelineOptions {
        self.time_zone = time_zone.into();
        self
    }
}

/// Message inspection.
impl Client {
    /// Returns the message with the given handle, including its state and history.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue or the message does not exist.
    pub async fn get_message(&self, handle: &v1::Handle) -> Result<v1::StoredMessage, Error> {
        self.core.scope.check_handle(&handle.namespace)?;
        let message =
            v1::GetMessageRequest { queue: handle.queue.clone(), sequence: handle.sequence, ..Default::default() };
        Ok(self.read(message).await?.message.unwrap_or_default())
    }

    /// Returns a stream of the messages in a queue with the given
    /// [`PublishMessage::message_id`](crate::PublishMessage::message_id), oldest first.
    ///
    /// Each message includes its state, history and body.
    ///
    /// # Errors
    ///
    /// The stream ends after the first error. It yields [`Error::NotFound`] if the queue does not exist or holds no
    /// message with this ID.
    pub fn messages_by_id(
        &self,
        queue: impl Into<String>,
        message_id: impl Into<String>,
    ) -> BoxStream<'static, Result<v1::StoredMessage, Error>> {
        let client = self.clone();
        let queue = queue.into();
        let message_id = message_id.into();
        // `after` is the sequence number of the last message returned, or `None` once all pages have been read.
        let pages = stream::try_unfold(Some(0), move |after| {
            let client = client.clone();
            let queue = queue.clone();
            let message_id = message_id.clone();
            async move {
                let Some(after) = after else { return Ok::<_, Error>(None) };
                let request = v1::GetMessageRequest { queue, message_id, after, ..Default::default() };
                let page = match client.read(request).await {
                    // After the first page, `NotFound` is not an error. It means that the remaining messages were
                    // removed in the meantime.
                    Err(Error::NotFound(_)) if after > 0 => return Ok(None),
                    page => page?,
                };
                let messages: Vec<v1::StoredMessage> = page.message.into_iter().chain(page.additional).collect();
                let last = messages.last().and_then(|message| message.handle.as_ref()).map(|handle| handle.sequence);
                let next = last.filter(|_| page.has_more);
                Ok(Some((stream::iter(messages.into_iter().map(Ok)), next)))
            }
        });
        pages.try_flatten().boxed()
    }

    /// Returns one page of the messages in a queue that are in `state` and match [`BrowseOptions::filter`].
    ///
    /// Scheduled messages are sorted by due time, ready messages by priority and age, and leased messages by sequence
    /// number. Pass an empty `page_token` for the first page, then the token from the previous response.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn browse_page(
        &self,
        queue: impl Into<String>,
        state: v1::MessageState,
        options: &BrowseOptions,
        page_token: Bytes,
    ) -> Result<v1::BrowseMessagesResponse, Error> {
        let filter = Some(options.filter.clone().into_proto()).filter(|filter| *filter != v1::Filter::default());
        let message = v1::BrowseMessagesRequest {
            queue: queue.into(),
            state: state.into(),
            page_size: options.page_size,
            page_token,
            with_bodies: options.with_bodies,
            filter,
        };
        self.read(message).await
    }

    /// Returns a stream of the messages in a queue that are in `state`, fetching pages on demand.
    ///
    /// Messages added or removed while browsing may or may not appear; all others appear exactly once. The stream ends
    /// after the first error.
    pub fn browse(
        &self,
        queue: impl Into<String>,
        state: v1::MessageState,
        options: BrowseOptions,
    ) -> BoxStream<'static, Result<v1::StoredMessage, Error>> {
        let client = self.clone();
        let queue = queue.into();
        // `token` identifies the next page, or is `None` once all pages have been read.
        let pages = stream::try_unfold(Some(Bytes::new()), move |token| {
            let client = client.clone();
            let queue = queue.clone();
            let options = options.clone();
            async move {
                let Some(token) = token else { return Ok::<_, Error>(None) };
                let page = client.browse_page(queue, state, &options, token).await?;
                let next = Some(page.next_page_token).filter(|token| !token.is_empty());
                Ok(Some((stream::iter(page.messages.into_iter().map(Ok)), next)))
            }
        });
        pages.try_flatten().boxed()
    }

    /// Returns one page of a queue's messages in all states, in the form in which they can be published again.
    ///
    /// Unlike browsing, this does not miss a message that changes state between pages. `filter` must not name a state.
    /// Pass an empty `page_token` for the first page, then the token from the previous response.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn export_page(
        &self,
        queue: impl Into<String>,
        filter: Filter,
        page_token: Bytes,
    ) -> Result<v1::ExportMessagesResponse, Error> {
        self.read(v1::ExportMessagesRequest { queue: queue.into(), filter: Some(filter.into_proto()), page_token })
            .await
    }

    /// Counts a queue's messages by state, and forecasts how many scheduled messages will become due within each
    /// horizon. A horizon is a time span that starts now.
    ///
    /// Accepts up to 100 horizons. The cost of the call does not depend on the number of messages.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn forecast(
        &self,
        queue: impl Into<String>,
        horizons: &[Duration],
    ) -> Result<v1::ForecastResponse, Error> {
        let horizons_ms = horizons.iter().copied().map(milliseconds).collect();
        let message = v1::ForecastRequest { queue: queue.into(), horizons_ms };
        self.read(message).await
    }

    /// Returns a histogram of the scheduled messages and schedule firings that are due within `span`.
    ///
    /// The cost of the call does not depend on the number of messages.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the selected queue does not exist.
    pub async fn timeline(&self, span: Duration, options: TimelineOptions) -> Result<v1::GetTimelineResponse, Error> {
        let TimelineOptions { queue, from_ms, unit, time_zone } = options;
        self.read(v1::GetTimelineRequest { queue, from_ms, span_ms: milliseconds(span), unit: unit.into(), time_zone })
            .await
    }
}
