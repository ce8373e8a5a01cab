//! The ordering of publishes and mutations after abandoned mutations that may still take effect.

use std::collections::VecDeque;

use dwell_proto::limits::BATCHED_MUTATIONS_MAX;
use dwell_proto::v1;
use dwell_proto::v1::batched_mutation::Request;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::types::error::{Error, batch_results};

/// The start of the error message for a request that has not passed the fence.
pub(crate) const NOT_WITHDRAWN: &str = "the request was not sent, because an earlier mutation could not be withdrawn";

/// The consecutive sequence numbers of one request or batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SequenceRange<Id> {
    pub(crate) producer_id: Id,
    pub(crate) first: u64,
    pub(crate) count: usize,
}

/// The mutations that their callers have given up on, but that may still take effect.
///
/// An attempt that has failed can still reach the log until its sequence number is used up. A publish first withdraws
/// such numbers, or a delayed recall could remove its message. So does a mutation, which a delayed reschedule could
/// undo. The fence therefore never holds more ranges than there were requests in flight.
#[derive(Debug, Default)]
pub(crate) struct PublishFence {
    state: Mutex<State>,
    /// The lock that lets one caller withdraw for all. Only its holder removes ranges.
    withdrawing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// At most one receiver for each batch. It is closed once the batch is answered or has timed out.
    batches: Vec<watch::Receiver<bool>>,
    unsettled: VecDeque<SequenceRange<String>>,
}

/// A guard that adds the numbers of a request to the fence, if they are unsettled when the request ends or is dropped.
pub(crate) struct RequestGuard<'a> {
    fence: &'a PublishFence,
    numbers: SequenceRange<&'a str>,
    /// Whether an attempt may still take effect.
    pub(crate) is_unsettled: bool,
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        if self.is_unsettled {
            self.fence.add_unsettled(self.numbers);
        }
    }
}

impl PublishFence {
    /// Returns whether a publish has to wait.
    pub(crate) fn is_blocking(&self) -> bool {
        let mut state = self.state.lock();
        state.batches.retain(is_unanswered);
        !state.batches.is_empty() || !state.unsettled.is_empty()
    }

    /// Returns whether a mutation has to withdraw numbers first.
    pub(crate) fn has_unsettled(&self) -> bool {
        !self.state.lock().unsettled.is_empty()
    }

    /// Makes later publishes wait until `batch` is closed. Does nothing unless its value says that it has been sent.
    ///
    /// This is for a batch that carries a cancelled call. Its numbers cannot be withdrawn while it is in flight, because
    /// other calls still need them.
    pub(crate) fn add_batch(&self, mut batch: watch::Receiver<bool>) {
        if !*batch.borrow_and_update() {
            return;
        }

        let batches = &mut self.state.lock().batches;
        batches.retain(is_unanswered);
        if !batches.iter().any(|known| known.same_channel(&batch)) {
            batches.push(batch);
        }
    }

    /// Returns the guard for a request that has not been sent yet.
    pub(crate) fn guard<'a>(&'a self, numbers: SequenceRange<&'a str>) -> RequestGuard<'a> {
        RequestGuard { fence: self, numbers, is_unsettled: false }
    }

    fn add_unsettled(&self, SequenceRange { producer_id, first, count }: SequenceRange<&str>) {
        debug_assert!(count <= BATCHED_MUTATIONS_MAX, "a range is withdrawn in one batch");
        self.state.lock().unsettled.push_back(SequenceRange { producer_id: producer_id.to_owned(), first, count });
    }

    /// Waits until the batches added so far have ended. Their numbers are then either used up or unsettled.
    pub(crate) async fn wait_for_batches(&self) {
        let batches = self.state.lock().batches.clone();
        for mut batch in batches {
            while batch.changed().await.is_ok() {}
        }
    }

    /// Withdraws the unsettled numbers, with `send` making the calls. After an error, they stay for the next caller.
    pub(crate) async fn withdraw<F>(&self, send: impl Fn(v1::MutateBatchRequest) -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<v1::MutateBatchResponse, Error>>,
    {
        let _turn = self.withdrawing.lock().await;
        // Ranges that are added meanwhile must not hold up this caller.
        let mut left = self.state.lock().unsettled.len();
        while left > 0 {
            let ranges = self.oldest();
            let batch = withdrawal(&ranges);
            let count = batch.mutations.len();
            check_permitted(batch_results(send(batch).await?, count)?)?;
            self.state.lock().unsettled.drain(..ranges.len());
            left = left.saturating_sub(ranges.len());
        }
        Ok(())
    }

    /// Returns the oldest ranges that fit in one batch.
    fn oldest(&self) -> Vec<SequenceRange<String>> {
        let mut count = 0;
        let fits = |numbers: &&SequenceRange<String>| {
            count += numbers.count;
            count <= BATCHED_MUTATIONS_MAX
        };
        self.state.lock().unsettled.iter().take_while(fits).cloned().collect()
    }
}

fn is_unanswered(batch: &watch::Receiver<bool>) -> bool {
    batch.has_changed().is_ok()
}

/// Returns the request that only uses up a sequence number.
pub(crate) fn withdrawn(producer: v1::ProducerSequence) -> v1::BatchedMutation {
    let request = v1::RecallRequest { target: None, producer: Some(producer) };
    v1::BatchedMutation { request: Some(Request::Recall(request)) }
}

/// Returns the batch that withdraws `ranges`.
fn withdrawal(ranges: &[SequenceRange<String>]) -> v1::MutateBatchRequest {
    let mut mutations = Vec::new();
    for numbers in ranges {
        for sequence in (numbers.first..).take(numbers.count) {
            let producer_id = numbers.producer_id.clone();
            mutations.push(withdrawn(v1::ProducerSequence { producer_id, sequence, ..Default::default() }));
        }
    }
    v1::MutateBatchRequest { mutations }
}

/// Fails if the server has rejected the user. Any other result means that a withdrawn request can no longer take effect.
fn check_permitted(results: Vec<Result<v1::MutationResponse, Error>>) -> Result<(), Error> {
    for result in results {
        if let Err(error @ (Error::Unauthenticated(_) | Error::PermissionDenied(_))) = result {
            return Err(error);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use dwell_proto::v1::ErrorReason;
    use dwell_proto::v1::batched_result::Outcome;

    use super::*;

    #[tokio::test]
    async fn ranges_are_withdrawn_in_batches_within_the_limit() {
        let fence = PublishFence::default();
        fence.add_unsettled(SequenceRange { producer_id: "batch", first: 1, count: BATCHED_MUTATIONS_MAX });
        for _ in 0..=BATCHED_MUTATIONS_MAX {
            fence.add_unsettled(SequenceRange { producer_id: "alone", first: 1, count: 1 });
        }

        let sizes = Mutex::new(Vec::new());
        let send = |batch: v1::MutateBatchRequest| {
            sizes.lock().push(batch.mutations.len());
            let outcome = Some(Outcome::Refused(v1::Failure::new(ErrorReason::InvalidField, "skipped")));
            let results = vec![v1::BatchedResult { outcome }; batch.mutations.len()];
            std::future::ready(Ok(v1::MutateBatchResponse { results }))
        };
        fence.withdraw(send).await.unwrap();
        assert_eq!(sizes.into_inner(), [BATCHED_MUTATIONS_MAX, BATCHED_MUTATIONS_MAX, 1]);
        assert!(!fence.is_blocking());
    }
}
