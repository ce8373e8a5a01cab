//! Randomized publisher tests. The fake node checks producer sequence numbers like a real server, but randomly rejects
//! requests and breaks streams. These failures can occur either before or after a request's messages are stored.

use std::collections::{HashMap, HashSet};

use crate::fake::{FakeNode, stored};
use dwell_client::{Client, Error, PublishMessage, PublisherOptions};
use dwell_proto::v1;
use dwell_proto::v1::publish_stream_response::Outcome;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tonic::{Code, Status};

/// The fake server's messages and producer state.
#[derive(Default)]
struct Stored {
    bodies: Vec<String>,
    /// The results of each producer's requests, ordered by sequence number. `None` means that the queue was not found.
    producers: HashMap<String, Vec<Option<Vec<u64>>>>,
    /// The IDs of closed producers. The server rejects new sequence numbers from these producers.
    ended: HashSet<String>,
    /// The number of requests that addressed several queues.
    mixed: usize,
}

impl Stored {
    /// Applies a request. The checks run in the same order as on a real server: limits, sequence number, queue.
    fn apply(&mut self, request: &v1::PublishRequest) -> Outcome {
        let refuse = |code: Code| Outcome::Refused(v1::Failure { code: code.into(), ..code.to_string().into() });
        if request.messages.iter().any(|message| body(message).starts_with("invalid")) {
            return refuse(Code::InvalidArgument);
        }
        let producer = request.producer.as_ref().unwrap();
        let outcomes = self.producers.entry(producer.producer_id.clone()).or_default();
        let position = producer.sequence as usize - 1;
        let duplicate = position < outcomes.len();
        if position > outcomes.len() || !duplicate && self.ended.contains(&producer.producer_id) {
            return refuse(Code::FailedPrecondition);
        }
        if !duplicate {
            let known = request.messages.iter().all(|message| message.routing_key != "unknown");
            self.mixed += usize::from(request.messages.windows(2).any(|two| two[0].routing_key != two[1].routing_key));
            let sequences = request.messages.iter().enumerate().map(|(index, _)| (self.bodies.len() + index) as u64);
            outcomes.push(known.then(|| sequences.collect()));
            if known {
                self.bodies.extend(request.messages.iter().map(body));
            } else if producer.close_on_error {
                self.ended.insert(producer.producer_id.clone());
            }
        }
        let Some(sequences) = &outcomes[position] else { return refuse(Code::NotFound) };
        let results = sequences.iter().map(|sequence| stored(*sequence, duplicate)).collect();
        Outcome::Confirmed(v1::PublishResponse { results })
    }
}

fn body(message: &v1::PublishMessage) -> String {
    String::from_utf8(message.message.as_ref().unwrap().body.to_vec()).unwrap()
}

/// Serves streams until aborted.
async fn serve(mut node: FakeNode, stored: std::sync::Arc<parking_lot::Mutex<Stored>>, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    loop {
        let mut session = node.publish_session().await;
        while let Ok(Some(request)) = session.requests.message().await {
            let fate = random.random_range(0..100);
            if fate == 0 {
                session.fail(Status::unavailable("injected failure before storing the request")).await;
                break;
            }
            if fate == 1 {
                let code = Code::ResourceExhausted.into();
                let outcome = Some(Outcome::Refused(v1::Failure { code, .."too much in flight".into() }));
                session.try_respond(v1::PublishStreamResponse { request_id: request.request_id, outcome }).await;
                // Rejecting this request leaves a gap in the sequence numbers, so later requests cannot be stored
                // either.
                continue;
            }
            let outcome = stored.lock().apply(request.publish.as_ref().unwrap());
            if fate == 2 {
                session.fail(Status::unavailable("injected failure after storing the request")).await;
                break;
            }
            let response = v1::PublishStreamResponse { request_id: request.request_id, outcome: Some(outcome) };
            if !session.try_respond(response).await {
                break;
            }
        }
    }
}

/// Runs the test with the given seed. Returns the number of multi-queue requests that were within the server's limits
/// and had a valid sequence number.
async fn run(seed: u64) -> usize {
    let node = FakeNode::start().await;
    let client = Client::connect([&node.address]).unwrap();
    let stored = std::sync::Arc::new(parking_lot::Mutex::new(Stored::default()));
    let server = tokio::spawn(serve(node, stored.clone(), seed));
    let publisher = client.publisher(PublisherOptions::default());
    let mut random = StdRng::seed_from_u64(seed ^ 1);
    let mut expected = Vec::new();
    for number in 0..1500 {
        let (queue, kind) = match random.random_range(0..60) {
            0 => ("q", "invalid"),
            1 => ("unknown", "lost"),
            2..20 => ("r", "other"),
            _ => ("q", "good"),
        };
        let message = PublishMessage::new(queue, format!("{kind} {number}"));
        let confirm = match random.random_range(0..3) {
            0 => publisher.publish(vec![message]).await.unwrap(),
            _ => publisher.submit_one(message).await.unwrap(),
        };
        expected.push((kind, format!("{kind} {number}"), confirm));
    }
    let mut good = Vec::new();
    for (kind, body, confirm) in expected {
        match (kind, confirm.await) {
            ("good" | "other", Ok(results)) => {
                let position = results[0].handle.sequence as usize;
                assert_eq!(stored.lock().bodies[position], body, "seed {seed}: the handle refers to the wrong message");
                good.push(body);
            }
            ("invalid", Err(Error::InvalidArgument(_))) | ("lost", Err(Error::NotFound(_))) => {}
            (_, other) => panic!("seed {seed}: {body}: {other:?}"),
        }
    }
    let mut stored = stored.lock();
    for bodies in [&mut stored.bodies, &mut good] {
        // Group the messages by queue. The sort is stable, so it preserves the order within each queue.
        bodies.sort_by_key(|body| body.starts_with("other"));
    }
    assert_eq!(stored.bodies, good, "seed {seed}: each message should be stored once, in order");
    server.abort();
    stored.mixed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_stored_once_and_in_order_under_random_faults() {
    let mixed: usize = futures::future::join_all((0..6).map(run)).await.into_iter().sum();
    assert!(mixed > 0, "no request was for several queues");
}
