//! On-demand scrubbing (checksum verification) of a replica.

use std::time::Duration;

use dwell_proto::v1;
use tokio::time::timeout;
use tonic::Status;

use crate::client::Client;
use crate::connection::channel::Channel;
use crate::types::error::Error;

/// The maximum time to wait for the next progress report. A scrub can take hours, but the node reports twice a second.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Verifies the checksums of this namespace's replica on the node at `address`, and returns the final status.
    ///
    /// Corruption is reported in [`v1::ScrubProgress::corruption`], not as an error. Calls `on_progress` about twice a
    /// second. Dropping the future cancels the scrub.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if the node or the replica stops, or reports no progress for 30 seconds.
    pub async fn scrub(
        &self,
        address: &str,
        on_progress: impl FnMut(&v1::ScrubProgress),
    ) -> Result<v1::ScrubProgress, Error> {
        self.call_node(address, Duration::MAX, |channel| scrub(channel, on_progress)).await
    }
}

async fn scrub(channel: Channel, mut on_progress: impl FnMut(&v1::ScrubProgress)) -> Result<v1::ScrubProgress, Status> {
    let silent = |_| Status::unavailable(format!("no scrub progress within {PROGRESS_TIMEOUT:?}"));
    let mut stream = timeout(PROGRESS_TIMEOUT, channel.call(v1::ScrubRequest {})).await.map_err(silent)??;
    while let Some(progress) = timeout(PROGRESS_TIMEOUT, stream.message()).await.map_err(silent)?? {
        if progress.finished {
            return Ok(progress);
        }
        on_progress(&progress);
    }
    Err(Status::unavailable("scrub aborted: the node stopped"))
}
