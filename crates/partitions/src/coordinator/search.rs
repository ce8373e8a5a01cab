//! Searches for messages, and the errors of failed ones.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use futures::{TryStreamExt as _, stream};
use tonic::Status;

use super::Coordinator;
use crate::sum::Sum as _;

/// The number of messages that a search returns if its request has no limit.
const LIMIT_DEFAULT: usize = 100;
/// The maximum length of [`v1::ListErrorGroupsResponse::groups`].
const ERROR_GROUPS_MAX: usize = 1000;

impl Coordinator {
    /// Searches the partitions in turn. The search is `done` only when the last one is.
    pub async fn search(
        &self,
        request: v1::SearchMessagesRequest,
    ) -> Result<MessageStream<v1::SearchProgress>, Status> {
        let mut partitions = self.candidates(request.filter.as_ref());
        let updates = self.call(partitions.pop_front().unwrap_or(0), request.clone()).await?;
        let room = if request.limit == 0 { LIMIT_DEFAULT } else { request.limit as usize };

        let state = (self.clone(), request, partitions, Some(updates), v1::SearchProgress::default(), room);
        Ok(MessageStream::new(stream::try_unfold(state, async |state| {
            let (coordinator, request, mut partitions, updates, mut finished, room) = state;
            let mut updates = match updates {
                Some(updates) => updates,
                None if let Some(partition) = partitions.pop_front() => {
                    coordinator.call(partition, request.clone()).await?
                }
                None => return Ok(None),
            };
            let Some(mut update) = updates.message().await? else { return Ok(None) };

            let mut messages = std::mem::take(&mut update.messages);
            messages.truncate(room);
            let room = room - messages.len();
            let total = added(&finished, &update);
            if update.done {
                finished = total.clone();
            }

            let total = v1::SearchProgress { messages, done: update.done && partitions.is_empty(), ..total };
            let updates = (!update.done).then_some(updates);
            Ok(Some((total, (coordinator, request, partitions, updates, finished, room))))
        })))
    }

    /// Merges the error groups of all partitions. Only the final response has any.
    pub async fn list_error_groups(
        &self,
        request: v1::ListErrorGroupsRequest,
    ) -> Result<MessageStream<v1::ListErrorGroupsResponse>, Status> {
        let updates = stream::select_all(
            self.call_all(request)
                .await?
                .into_iter()
                .enumerate()
                .map(|(partition, updates)| updates.map_ok(move |update| (partition, update))),
        );
        let mut latest = vec![v1::ListErrorGroupsResponse::default(); self.count()];
        Ok(MessageStream::new(updates.map_ok(move |(partition, update)| {
            latest[partition] = update;
            merged_errors(&latest)
        })))
    }
}

fn merged_errors(partitions: &[v1::ListErrorGroupsResponse]) -> v1::ListErrorGroupsResponse {
    let done = partitions.iter().all(|it| it.done);
    let mut groups = BTreeMap::<_, v1::ErrorGroup>::new();
    for group in partitions.iter().filter(|_| done).flat_map(|it| &it.groups) {
        let at_ms = |group: &v1::ErrorGroup| group.latest.as_ref().map(|latest| latest.at_ms);
        let add = |total: &mut v1::ErrorGroup| {
            let messages = total.messages + group.messages;
            let first_at_ms = total.first_at_ms.min(group.first_at_ms);
            let newest = if at_ms(group) > at_ms(total) { group.clone() } else { total.clone() };
            *total = v1::ErrorGroup { messages, first_at_ms, ..newest };
        };
        let id = group.latest.as_ref().map(|latest| &latest.error_group);
        groups.entry((&group.queue, id)).and_modify(add).or_insert_with(|| group.clone());
    }

    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| Reverse(group.messages));
    let omitted: u64 = groups.drain(groups.len().min(ERROR_GROUPS_MAX)..).map(|group| group.messages).sum();
    v1::ListErrorGroupsResponse {
        done,
        groups,
        examined: partitions.iter().map(|it| it.examined).sum(),
        ungrouped: omitted + partitions.iter().map(|it| it.ungrouped).sum::<u64>(),
        queues_skipped: partitions.iter().map(|it| it.queues_skipped).max().unwrap_or(0),
        may_be_incomplete: partitions.iter().any(|it| it.may_be_incomplete),
    }
}

fn added(finished: &v1::SearchProgress, current: &v1::SearchProgress) -> v1::SearchProgress {
    // The partitions have the same queues, but a queue may be empty in some.
    let most_denied = if current.queues_denied > finished.queues_denied { current } else { finished };
    let mut counts = finished.counts;
    counts.add(&current.counts);

    v1::SearchProgress {
        messages: Vec::new(),
        examined: finished.examined + current.examined,
        total: finished.total + current.total,
        matched: finished.matched + current.matched,
        counts,
        queues_searched: finished.queues_searched.max(current.queues_searched),
        queues_denied: most_denied.queues_denied,
        denied_names: most_denied.denied_names.clone(),
        done: false,
        may_be_incomplete: finished.may_be_incomplete || current.may_be_incomplete,
    }
}
