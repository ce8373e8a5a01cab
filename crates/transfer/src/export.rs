//! Reads all messages of a queue.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use bytes::Bytes;
use dwell_client::{Client, Filter, MessageState};

use crate::spool::{Exported, Spool};

/// The longest wait for a delayed exchange to finish routing the messages that it has released.
const ROUTING_TIMEOUT: Duration = Duration::from_secs(60);
const ROUTING_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The reason that an export failed.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The queue could not be read.
    #[error(transparent)]
    Cluster(#[from] dwell_client::Error),
    /// Messages stayed between a delayed exchange and the queue, where they cannot be read.
    #[error("a delayed exchange was still routing messages after {ROUTING_TIMEOUT:?}; try again when it has caught up")]
    Routing,
    /// The temporary file could not be written.
    #[error("cannot buffer the messages in a temporary file; set TMPDIR to a directory with room for them")]
    Spool(#[source] io::Error),
    /// The output is incomplete.
    #[error("cannot write the messages")]
    Output(#[source] io::Error),
}

/// Writes the messages of `queue` that are in one of `states` and match `filter`, earliest first.
///
/// A message that exists throughout the call is considered exactly once. The messages pass through a temporary file,
/// and each takes about 60 bytes of memory. Writes block the calling thread.
///
/// # Errors
/// Nothing has been written after any error other than [`ExportError::Output`].
pub async fn export_messages(
    client: &Client,
    queue: &str,
    states: &[MessageState],
    filter: &Filter,
    output: impl Write,
) -> Result<Exported, ExportError> {
    let mut spool = Spool::new(states).map_err(ExportError::Spool)?;
    let mut token = Bytes::new();
    let mut advanced_at = Instant::now();
    loop {
        let page = client.export_page(queue, filter.clone(), token.clone()).await?;
        page.messages.into_iter().try_for_each(|message| spool.push(message)).map_err(ExportError::Spool)?;
        if page.next_page_token.is_empty() {
            return spool.write(output).map_err(ExportError::Output);
        } else if page.next_page_token != token {
            token = page.next_page_token;
            advanced_at = Instant::now();
        } else if advanced_at.elapsed() < ROUTING_TIMEOUT {
            tokio::time::sleep(ROUTING_POLL_INTERVAL).await;
        } else {
            return Err(ExportError::Routing);
        }
    }
}
