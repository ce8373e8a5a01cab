//! The follower's side of replication.

use std::sync::Arc;

use dwell_proto::peer as wire;
use dwell_proto::peer::append_request::Part;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tonic::{Code, Status, Streaming};

use crate::peer::convert::{append_entries_from_wire, append_result_to_wire, optional_log_id, stopped};
use crate::peer::groups::PeerGroup;
use crate::peer::rollback;
use crate::raft::progress::Progress;
use crate::types::{NodeId, TypeConfig};

/// Passes the leader's requests to Raft and returns the responses. The stream ends with an error if a request is
/// rejected.
pub(crate) fn append(
    group: Arc<PeerGroup>,
    from: NodeId,
    messages: Streaming<wire::AppendRequest>,
) -> impl Stream<Item = Result<wire::AppendResponse, Status>> + Send + 'static {
    let refusal = Arc::new(Mutex::new(None));
    let raft = group.raft.clone();
    let log = group.log.clone();
    let incoming =
        Incoming { watch: DisconnectGuard { group, from, ended: false }, messages, refusal: refusal.clone() };
    let requests = stream::unfold(incoming, next_request);
    // The stream's type captures the lifetime of `raft`, even though the stream does not borrow `raft`. Boxing erases
    // that lifetime.
    let answers: BoxStream<'static, _> = raft.stream_append(requests).boxed();
    let progress = Progress::new(raft.clone());
    let answers = answers.map(move |answer| {
        let applied_index = progress.last_applied().map_or(0, |applied| applied.index).max(log.applied_index());
        Ok(append_result_to_wire(answer.map_err(stopped)?, applied_index))
    });
    // If a request was rejected, send the error after the last response. The request stream has finished by then, so
    // the error has already been recorded.
    answers.chain(stream::once(async move { refusal.lock().take() }).filter_map(|refusal| async { refusal.map(Err) }))
}

struct Incoming {
    watch: DisconnectGuard,
    messages: Streaming<wire::AppendRequest>,
    refusal: Arc<Mutex<Option<Status>>>,
}

async fn next_request(mut incoming: Incoming) -> Option<(AppendEntriesRequest<TypeConfig>, Incoming)> {
    // Stop if the connection broke or the leader dropped the stream without sending `Part::End`. No response can be
    // sent in either case, and `DisconnectGuard` handles the disconnect.
    let message = incoming.messages.message().await.ok()??;
    incoming.watch.group.failover.record_contact();
    let from = incoming.watch.from;
    let refusal = match request(message, &incoming.watch.group).await {
        Ok(Some(request)) => match incoming.watch.group.check_leader(from, &request).await {
            Ok(()) => return Some((request, incoming)),
            Err(refusal) => refusal,
        },
        Ok(None) => {
            incoming.watch.ended = true;
            return None;
        }
        Err(refusal) => refusal,
    };
    // Log divergence and low disk space are reported separately, so do not warn each time the leader retries. A group
    // that was deleted or has stopped is expected to refuse.
    let is_expected = matches!(refusal.code(), Code::ResourceExhausted | Code::NotFound | Code::Unavailable);
    if incoming.watch.group.history.divergence().is_none() && !is_expected {
        tracing::warn!(from, reason = refusal.message(), "append request refused");
    }
    incoming.watch.ended = true;
    *incoming.refusal.lock() = Some(refusal);
    None
}

/// Decodes an append request, and checks the fields that Raft does not see. Returns `None` if the message marks the
/// clean end of the stream.
async fn request(
    message: wire::AppendRequest,
    group: &PeerGroup,
) -> Result<Option<AppendEntriesRequest<TypeConfig>>, Status> {
    match message.part {
        Some(Part::Entries(entries)) => {
            group.check_space(&entries)?;
            let acknowledged = optional_log_id(entries.acknowledged, "acknowledged")?;
            let request = append_entries_from_wire(entries, group.node)?;
            if acknowledged.is_some() {
                rollback::check(&group.raft, &group.log, &group.gate, request.vote, acknowledged)
                    .await
                    .map_err(stopped)?;
            }
            Ok(Some(request))
        }
        Some(Part::End(_)) => Ok(None),
        Some(Part::Begin(_)) => Err(Status::invalid_argument("duplicate `begin` message in the append stream")),
        None => Err(Status::invalid_argument("required field `part` is missing")),
    }
}

/// A guard that probes the leader if the replication stream disconnects unexpectedly.
///
/// The probe starts when the guard is dropped, because the disconnect may never appear as a read error. Once Raft can
/// no longer send responses, it may drop the stream without reading from it again.
struct DisconnectGuard {
    group: Arc<PeerGroup>,
    from: NodeId,
    ended: bool,
}

impl Drop for DisconnectGuard {
    fn drop(&mut self) {
        if !self.ended {
            self.group.failover.stream_broke(self.from);
        }
    }
}
