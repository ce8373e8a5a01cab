//! Combines concurrent recalls and reschedules by message ID into batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use dwell_proto::limits::BATCHED_MUTATIONS_MAX;
use dwell_proto::v1;
use dwell_proto::v1::batched_mutation::Request;
use dwell_proto::v1::batched_result;
use dwell_proto::v1::target::By;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::client::producers::{Producers, failed_retry, rejects_sequence};
use crate::connection::fence::{PublishFence, SequenceRange, withdrawn};
use crate::connection::retry::{Core, Outcome};
use crate::types::error::{Error, batch_results};

/// The number of requests in flight at which a batch waits and collects more calls.
const SLOTS: usize = 4;
/// The time for which a batch waits, so that requests that are being retried do not hold up later calls.
///
/// Each batch that was sent without a slot adds the same time. Batches therefore grow while the server is behind.
/// Thousands of small ones would cost it so much that it could not catch up.
const WAIT_STEP: Duration = Duration::from_millis(10);
/// The longest time for which a batch waits.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The maximum size of a batched call's queue name and message ID. It keeps a full batch within the request size limit.
const NAMES_BYTES_MAX: usize = 400;

/// The calls that wait to be sent, and the count of requests in flight.
#[derive(Debug)]
pub(crate) struct MutationBatcher {
    in_flight: Arc<InFlight>,
    /// The newest batch. Its channel is closed when it is sent.
    open: Mutex<Option<OpenBatch>>,
}

/// The requests in flight.
#[derive(Debug)]
struct InFlight {
    slots: Semaphore,
    /// The number of batches that were sent without a slot.
    excess: AtomicU32,
}

/// The callers' end of a batch.
#[derive(Debug)]
struct OpenBatch {
    calls: mpsc::Sender<Call>,
    is_sent: watch::Receiver<bool>,
}

/// The sending task's end of a batch.
struct Batch {
    calls: mpsc::Receiver<Call>,
    /// The channel that is set before the first attempt is built, and closed after the last one has ended.
    is_sent: watch::Sender<bool>,
}

/// A caller's wait for its answer. Dropping it early withdraws the call, and makes publishes wait for its batch.
struct Waiter<'a> {
    answered: oneshot::Receiver<Answer>,
    is_sent: watch::Receiver<bool>,
    fence: &'a PublishFence,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if !self.answered.is_terminated() {
            // Withdraw the call first, so that a batch that is not yet sent cannot carry it.
            self.answered.close();
            self.fence.add_batch(self.is_sent.clone());
        }
    }
}

/// The answer to a batched call.
#[derive(Debug)]
pub(super) enum Answer {
    Final(Result<v1::MutationResponse, Error>),
    /// The call had no effect, because the server has lost track of the producer.
    SendAlone,
}

#[derive(Debug)]
struct Call {
    request: Request,
    answer: oneshot::Sender<Answer>,
}

impl Default for MutationBatcher {
    fn default() -> MutationBatcher {
        let in_flight = InFlight { slots: Semaphore::new(SLOTS), excess: AtomicU32::new(0) };
        MutationBatcher { in_flight: Arc::new(in_flight), open: Mutex::default() }
    }
}

impl MutationBatcher {
    /// Returns a slot for a call of its own, if no other request is in flight.
    pub(super) fn take_if_idle(&self) -> Option<SemaphorePermit<'_>> {
        let slots = &self.in_flight.slots;
        (slots.available_permits() == SLOTS).then(|| slots.try_acquire().ok()).flatten()
    }

    /// Adds a request to the next batch, and waits for its answer.
    pub(super) async fn submit(&self, core: &Arc<Core>, producers: &Arc<Producers>, request: Request) -> Answer {
        let (answer, answered) = oneshot::channel();
        let (is_sent, new_batch) = self.add(Call { request, answer });
        let mut waiter = Waiter { answered, is_sent, fence: &core.fence };
        if let Some(batch) = new_batch {
            tokio::spawn(collect_and_send(core.clone(), producers.clone(), self.in_flight.clone(), batch));
        }

        let stopped = |_| Answer::Final(Err(Error::Unknown("the runtime that sent the request has shut down".into())));
        (&mut waiter.answered).await.unwrap_or_else(stopped)
    }

    /// Adds a call to the open batch, and returns the channel of its state. If that batch is full or closed, also
    /// returns a new batch, which the caller must send.
    fn add(&self, call: Call) -> (watch::Receiver<bool>, Option<Batch>) {
        let mut open = self.open.lock();
        let call = match open.as_ref() {
            Some(batch) => match batch.calls.try_send(call) {
                Ok(()) => return (batch.is_sent.clone(), None),
                Err(error) => error.into_inner(),
            },
            None => call,
        };

        let (batch, calls) = mpsc::channel(BATCHED_MUTATIONS_MAX);
        let is_added = batch.try_send(call).is_ok();
        debug_assert!(is_added, "a new batch has room");

        let (is_sent, watcher) = watch::channel(false);
        *open = Some(OpenBatch { calls: batch, is_sent: watcher.clone() });
        (watcher, Some(Batch { calls, is_sent }))
    }
}

impl Call {
    /// Returns the request for one attempt. A cancelled call is withdrawn, or a later attempt could change a message
    /// that its caller has published since.
    fn numbered(&self, producer: v1::ProducerSequence) -> v1::BatchedMutation {
        if self.answer.is_closed() {
            return withdrawn(producer);
        }

        let producer = Some(producer);
        let request = match self.request.clone() {
            Request::Recall(request) => Request::Recall(v1::RecallRequest { producer, ..request }),
            Request::Reschedule(request) => Request::Reschedule(v1::RescheduleRequest { producer, ..request }),
        };
        v1::BatchedMutation { request: Some(request) }
    }

    fn finish(self, answer: Answer) {
        // Sending fails only if the call was cancelled.
        let _ = self.answer.send(answer);
    }
}

/// Returns whether a request may share a batch.
pub(super) fn is_batchable(request: &Request) -> bool {
    let (Request::Recall(v1::RecallRequest { target, .. }) | Request::Reschedule(v1::RescheduleRequest { target, .. })) =
        request;
    let Some(v1::Target { queue, by: Some(By::MessageId(id)), forget_history: false, .. }) = target else {
        return false;
    };
    let calendar = match request {
        Request::Reschedule(v1::RescheduleRequest { time: Some(time), .. }) => time.calendar.as_ref(),
        _ => None,
    };
    queue.len() + id.len() + calendar.map_or(0, prost::Message::encoded_len) <= NAMES_BYTES_MAX
}

async fn collect_and_send(core: Arc<Core>, producers: Arc<Producers>, in_flight: Arc<InFlight>, batch: Batch) {
    let Batch { calls: mut open, is_sent } = batch;
    let wait = WAIT_STEP * (1 + in_flight.excess.load(Ordering::Relaxed));
    let slot = timeout(wait.min(WAIT_MAX), in_flight.slots.acquire()).await;

    open.close();
    let mut calls = Vec::new();
    while let Some(call) = open.recv().await {
        calls.push(call);
    }
    calls.retain(|call| !call.answer.is_closed());
    if calls.is_empty() {
        return;
    }

    is_sent.send_replace(true);
    let excess = u32::from(slot.is_err());
    in_flight.excess.fetch_add(excess, Ordering::Relaxed);
    let answers = send(&core, &producers, &calls).await;
    in_flight.excess.fetch_sub(excess, Ordering::Relaxed);
    drop(is_sent);

    // Free the slot first, so that a caller's next call finds it.
    drop(slot);
    for (call, answer) in calls.into_iter().zip(answers) {
        call.finish(answer);
    }
}

/// Sends the calls with consecutive sequence numbers of one producer, and returns an answer for each.
async fn send(core: &Core, producers: &Producers, calls: &[Call]) -> Vec<Answer> {
    let mut producer = producers.take(Instant::now());
    let request = || {
        let numbers = (producer.sequence + 1..).map(|sequence| v1::ProducerSequence { sequence, ..producer.clone() });
        let mutations = calls.iter().zip(numbers).map(|(call, number)| call.numbered(number));
        v1::MutateBatchRequest { mutations: mutations.collect() }
    };
    let numbers =
        SequenceRange { producer_id: &*producer.producer_id, first: producer.sequence + 1, count: calls.len() };
    let Outcome { result, repeated } = core.mutate(numbers, request, uses_all_numbers).await;
    let results = result.map_err(unknown_if_too_large).and_then(|response| batch_results(response, calls.len()));
    let results = results.unwrap_or_else(|error| vec![Err(error); calls.len()]);

    // If the last request has succeeded, all the numbers are used.
    if results.last().is_some_and(Result::is_ok) {
        producer.sequence += calls.len() as u64;
        producers.release(producer, Instant::now());
    }

    let answer = |result| match result {
        Err(error) if repeated => Answer::Final(Err(failed_retry(error))),
        Err(error) if rejects_sequence(&error) => Answer::SendAlone,
        result => Answer::Final(result),
    };
    results.into_iter().map(answer).collect()
}

/// Returns whether the last request of a batch has succeeded. Otherwise, some of its numbers may be unused.
fn uses_all_numbers(response: &v1::MutateBatchResponse) -> bool {
    matches!(response.results.last(), Some(v1::BatchedResult { outcome: Some(batched_result::Outcome::Response(_)) }))
}

/// Replaces the error for a response that exceeds the size limit, because the server has applied the batch.
fn unknown_if_too_large(error: Error) -> Error {
    match error {
        Error::Server { code: tonic::Code::OutOfRange, failure } => Error::Unknown(failure.message),
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Client, Target};

    #[tokio::test(start_paused = true)]
    async fn batches_grow_while_the_server_does_not_answer() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::connect([silent.local_addr().unwrap().to_string()]).unwrap();
        for id in 0..2000 {
            let client = client.clone();
            tokio::spawn(async move { client.recall(Target::message_id("q", id.to_string())).await });
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        // With a constant wait, there would be about 200.
        let excess = client.mutations.in_flight.excess.load(Ordering::Relaxed);
        assert!((10..=30).contains(&excess), "{excess} batches");
    }
}
