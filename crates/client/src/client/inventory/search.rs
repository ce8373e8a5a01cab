//! Searching for messages across queues and states.

use dwell_proto::v1;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};

use super::selection::Filter;
use crate::client::Client;
use crate::types::error::Error;

impl Client {
    /// Finds all messages that match `filter`, in one queue or else in all queues that the user may browse.
    ///
    /// The stream yields cumulative counts and the first `limit` matches (up to 1000, or 100 if 0), with the start of
    /// their bodies. It ends after an item with `done` set, or after an error. Dropping it cancels the search.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the queue does not exist.
    /// - [`Error::Unknown`], as an item of the stream, if the search was interrupted. It can be repeated.
    pub async fn search(
        &self,
        queue: Option<&str>,
        filter: Filter,
        limit: u32,
    ) -> Result<BoxStream<'static, Result<v1::SearchProgress, Error>>, Error> {
        let queue = queue.unwrap_or_default().to_owned();
        let filter = Some(filter.into_proto());
        let updates = self.read(v1::SearchMessagesRequest { queue, filter, limit }).await?;
        let progress = stream::try_unfold((updates, false), |(mut updates, was_done)| async move {
            if was_done {
                return Ok(None);
            }
            let update = updates.message().await.map_err(|status| Error::from_unfinished_scan(Some(&status)))?;
            let update = update.ok_or_else(|| Error::from_unfinished_scan(None))?;
            let is_done = update.done;
            Ok::<_, Error>(Some((update, (updates, is_done))))
        });
        Ok(progress.boxed())
    }
}
