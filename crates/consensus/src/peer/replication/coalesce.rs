//! Coalesces append requests that carry only a commit index.
//!
//! openraft sends such a request whenever an entry is committed and there is no new entry to carry the commit index.
//! With few entries in flight, this doubles the number of requests. Every later request also carries the commit index,
//! and its response covers the earlier requests. A request without entries is therefore delayed briefly, and dropped if
//! another one follows.

use std::time::Duration;

use futures::stream::{self, Fuse};
use futures::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use crate::types::TypeConfig;

type Request = AppendEntriesRequest<TypeConfig>;

/// The maximum time to delay an append request that has no entries. The delay must be short, because such requests
/// carry commit notifications and heartbeats.
const COMMIT_DELAY: Duration = Duration::from_millis(2);

/// Drops each append request in `input` that is superseded by the next request.
pub(crate) fn coalesce<S>(input: S) -> impl Stream<Item = Request> + Send + 'static
where
    S: Stream<Item = Request> + Send + 'static,
{
    // Box the stream once, because the next request is awaited in several places.
    stream::unfold(Coalescer { input: input.boxed().fuse(), delayed: None }, next)
}

struct Coalescer<S> {
    input: Fuse<S>,
    delayed: Option<Delayed>,
}

struct Delayed {
    request: Request,
    until: Instant,
}

impl Delayed {
    fn new(request: Request) -> Delayed {
        Delayed { request, until: Instant::now() + COMMIT_DELAY }
    }

    /// Returns whether `next` makes the delayed request redundant.
    fn is_superseded_by(&self, next: &Request) -> bool {
        self.request.vote == next.vote && self.request.prev_log_id == next.prev_log_id
    }
}

async fn next<S>(mut coalescer: Coalescer<S>) -> Option<(Request, Coalescer<S>)>
where
    S: Stream<Item = Request> + Unpin,
{
    loop {
        let delayed = match coalescer.delayed.take() {
            Some(delayed) => delayed,
            None => Delayed::new(coalescer.input.next().await?),
        };
        if !delayed.request.entries.is_empty() {
            return Some((delayed.request, coalescer));
        }
        match timeout_at(delayed.until, coalescer.input.next()).await {
            Ok(Some(next)) if delayed.is_superseded_by(&next) => {
                coalescer.delayed = Some(Delayed { request: next, until: delayed.until });
            }
            Ok(Some(next)) => {
                coalescer.delayed = Some(Delayed::new(next));
                return Some((delayed.request, coalescer));
            }
            Ok(None) | Err(_) => return Some((delayed.request, coalescer)),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::FutureExt as _;
    use openraft::EntryPayload;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::raft::codec::{self, log_id_of};
    use crate::types::{Entry, Proposal};

    fn request(previous: u64, entries: u64, committed: u64) -> Request {
        let entry = |index| {
            let payload = EntryPayload::Normal(Proposal::new(Bytes::from_static(b"commands")));
            Entry { log_id: log_id_of(1, 1, index), payload }
        };
        AppendEntriesRequest {
            vote: codec::vote(1, 1, true),
            prev_log_id: Some(log_id_of(1, 1, previous)),
            entries: (previous + 1..=previous + entries).map(entry).collect(),
            leader_commit: Some(log_id_of(1, 1, committed)),
        }
    }

    /// Returns a request's entry count and commit index.
    fn summarize(request: &Request) -> (usize, u64) {
        (request.entries.len(), request.leader_commit.unwrap().index)
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_is_sent_with_the_next_entry() {
        let input = stream::iter([request(0, 1, 0), request(1, 0, 1), request(1, 1, 1), request(2, 1, 2)]);
        let sent: Vec<_> = coalesce(input).map(|request| summarize(&request)).collect().await;
        assert_eq!(sent, [(1, 0), (1, 1), (1, 2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_commit_is_sent_eventually() {
        let input = stream::iter([request(2, 0, 1), request(2, 0, 2)]);
        let sent: Vec<_> = coalesce(input).map(|request| summarize(&request)).collect().await;
        assert_eq!(sent, [(0, 2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn later_commits_do_not_extend_the_delay() {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut sent = Box::pin(coalesce(UnboundedReceiverStream::new(receiver)));
        let began = Instant::now();
        for committed in 1.. {
            sender.send(request(9, 0, committed)).unwrap();
            if sent.next().now_or_never().is_some() {
                break;
            }
            tokio::time::advance(COMMIT_DELAY / 4).await;
        }
        assert!(began.elapsed() >= COMMIT_DELAY && began.elapsed() <= COMMIT_DELAY * 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_non_contiguous_request_is_not_coalesced() {
        let input = stream::iter([request(5, 0, 5), request(2, 1, 5)]);
        let sent: Vec<_> = coalesce(input).map(|request| summarize(&request)).collect().await;
        assert_eq!(sent, [(0, 5), (1, 5)]);
    }
}
