//! The response stream of `dwell.v1.Cluster/Scrub`.

use std::time::Duration;

use dwell_proto::v1;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use crate::scrubber::{Outcome, ScrubStatus};
use crate::status::unavailable;
use crate::stop::Stopping;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

pub(super) type ScrubStream = BoxStream<'static, Result<v1::ScrubProgress, Status>>;

/// Streams a scrub's progress at regular intervals, and its outcome at once.
pub(super) fn stream(status: watch::Receiver<ScrubStatus>, stopping: &Stopping) -> ScrubStream {
    let responses = stream::unfold((status, false), |(mut status, is_finished)| async move {
        if is_finished {
            // The scrubber reports corruption once the receiver is dropped. Holding it lets the last response leave first.
            let _ = status.wait_for(|_| false).await;
            return None;
        }
        let finished = status.wait_for(|status| status.outcome.is_some());
        let has_stopped = matches!(timeout(PROGRESS_INTERVAL, finished).await, Ok(Err(_)));
        let current = status.borrow().clone();
        let is_finished = has_stopped || current.outcome.is_some();
        let response =
            if has_stopped { Err(unavailable("the replica stopped during the scrub")) } else { response(current) };
        Some((response, (status, is_finished)))
    });
    responses.take_until(stopping.drain_token().cancelled_owned()).boxed()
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
            Some(Outcome::Failed(reason)) => return Err(Status::internal(reason)),
        },
    })
}
