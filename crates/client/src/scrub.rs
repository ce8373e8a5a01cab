//! Scrubbing a replica on request.

use std::time::Duration;

use dwell_proto::v1;
use dwell_proto::v1::cluster_client::ClusterClient;
use tokio::time::timeout;
use tonic::Status;

use crate::client::Client;
use crate::connections::Channel;
use crate::error::Error;

/// A scrub may take hours, but the node sends its progress twice a second.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Verifies the checksums of the replica of this client's namespace on the node at `address`, and returns the final status.
    /// Corruption is not an error: see [`v1::ScrubProgress::corruption`].
    ///
    /// Calls `on_progress` about twice a second. Dropping the future cancels the scrub.
    ///
    /// Errors: [`Error::Unavailable`] if the node or the replica stops, or if the node is silent for 30 seconds.
    pub async fn scrub(
        &self,
        address: &str,
        on_progress: impl FnMut(&v1::ScrubProgress),
    ) -> Result<v1::ScrubProgress, Error> {
        self.check_namespace().await?;
        self.ask_node(address, Duration::MAX, |channel| scrub(channel, on_progress)).await
    }
}

async fn scrub(channel: Channel, mut on_progress: impl FnMut(&v1::ScrubProgress)) -> Result<v1::ScrubProgress, Status> {
    let silent = |_| Status::unavailable(format!("no scrub progress within {PROGRESS_TIMEOUT:?}"));
    let mut client = ClusterClient::new(channel);
    let mut stream = timeout(PROGRESS_TIMEOUT, client.scrub(v1::ScrubRequest {})).await.map_err(silent)??.into_inner();
    while let Some(progress) = timeout(PROGRESS_TIMEOUT, stream.message()).await.map_err(silent)?? {
        if progress.finished {
            return Ok(progress);
        }
        on_progress(&progress);
    }
    Err(Status::unavailable("the node stopped during the scrub"))
}
