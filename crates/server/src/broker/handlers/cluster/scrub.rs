//! The response stream of `dwell.v1.Cluster/Scrub`.

use std::time::Duration;

use dwell_proto::api::MessageStream;
use dwell_proto::v1::{self, ErrorReason};
use futures::StreamExt as _;
use futures::stream;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use crate::lifecycle::shutdown::Shutdown;
use crate::maintenance::scrubber::{Outcome, ScrubStatus};
use crate::status::unavailable;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Streams the progress of a scrub (checksum verification) at regular intervals. Sends the result as soon as the scrub
/// finishes.
pub(super) fn stream(status: watch::Receiver<ScrubStatus>, stopping: &Shutdown) -> MessageStream<v1::ScrubProgress> {
    let responses = stream::unfold((status, false), |(mut status, is_finished)| async move {
        if is_finished {
            // Keep the `status` receiver alive until the final response is sent. Once the receiver is dropped, the
            // scrubber reports any corruption that it found, which may cause the node to exit.
            let _ = status.wait_for(|_| false).await;
            return None;
        }
        let finished = status.wait_for(|status| status.outcome.is_some());
        let has_stopped = matches!(timeout(PROGRESS_INTERVAL, finished).await, Ok(Err(_)));
        let current = status.borrow().clone();
        let is_finished = has_stopped || current.outcome.is_some();
        let response =
            if has_stopped { Err(unavailable("scrub aborted: the replica stopped")) } else { response(current) };
        Some((response, (status, is_finished)))
    });
    MessageStream::new(responses.take_until(stopping.drain_token().cancelled_owned()))
}

fn response(ScrubStatus { progress, outcome }: ScrubStatus) -> Result<v1::ScrubProgress, Status> {
    Ok(v1::ScrubProgress {
        file_bytes_done: progress.file_bytes_done,
        file_bytes_total: progress.file_bytes_total,
        log_entries_done: progress.log_entries_done,
        log_entries_total: progress.log_entries_total,
        finished: outcome.is_some(),
        repaired: matches!(outcome, Some(Outcome::Repaired(_))),
        corruption: match outcome {
            None | Some(Outcome::Clean) => String::new(),
            Some(Outcome::Repaired(reason) | Outcome::Corrupt(reason)) => reason,
            Some(Outcome::Failed(reason)) => return Err(ErrorReason::Internal.status(reason)),
        },
    })
}
