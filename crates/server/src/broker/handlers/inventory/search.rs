//! Streams the progress and the first matches of a search.

use dwell_consensus::group::Group;
use dwell_machine::{Counts, MessageState};
use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::broker::error::RequestError;
use crate::broker::handlers::deliveries::stored_message_to_proto;
use crate::broker::handlers::queues::counts_to_proto;
use crate::broker::handlers::searcher::Searcher;
use crate::namespaces::namespace::Namespace;

/// Runs a search until it is complete or the returned stream is dropped. It pauses while a response is unread.
pub(super) fn stream(group: &Group, namespace: Namespace, searcher: Searcher) -> MessageStream<v1::SearchProgress> {
    let (responses, receiver) = mpsc::channel(1);
    group.spawn_serving(async move {
        if let Err(error) = report(&namespace, searcher, &responses).await {
            // Sending fails only if the client has disconnected.
            let _ = responses.send(Err(error.into())).await;
        }
    });
    MessageStream::new(ReceiverStream::new(receiver))
}

async fn report(
    namespace: &Namespace,
    mut searcher: Searcher,
    responses: &mpsc::Sender<Result<v1::SearchProgress, Status>>,
) -> Result<(), RequestError> {
    let mut counts = Counts::default();
    let mut matched = 0;
    loop {
        let matches;
        (searcher, matches) = searcher.next_batch().await?;
        matched += matches.len() as u64;
        let mut messages = Vec::new();
        for found in matches {
            *count_of(&mut counts, found.state) += 1;
            counts.bytes += found.bytes;
            messages.extend(found.view.map(|view| stored_message_to_proto(namespace, &found.queue, view)));
        }
        let progress = v1::SearchProgress {
            messages,
            examined: searcher.search.examined(),
            total: searcher.search.total(),
            matched,
            counts: Some(counts_to_proto(counts)),
            queues_searched: searcher.search.queues(),
            queues_denied: searcher.denied.count,
            denied_names: searcher.denied.names.clone(),
            done: searcher.is_done(),
            may_be_incomplete: searcher.search.may_be_incomplete(),
        };
        if responses.send(Ok(progress)).await.is_err() || searcher.is_done() {
            return Ok(());
        }
    }
}

fn count_of(counts: &mut Counts, state: MessageState) -> &mut u64 {
    match state {
        MessageState::Scheduled => &mut counts.scheduled,
        MessageState::Ready => &mut counts.ready,
        MessageState::Leased => &mut counts.leased,
        MessageState::Retained => &mut counts.retained,
        MessageState::Failed => &mut counts.failed,
    }
}
