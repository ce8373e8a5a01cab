//! The responses of a consume stream, until they have been written to the client's connection.

use std::collections::{HashMap, VecDeque};

use dwell_pools::transit::Transit;
use dwell_proto::limits::LARGE_RESPONSE_BYTES;
use dwell_proto::v1;
use dwell_proto::v1::consume_response::Response;
use prost::Message as _;
use tonic::Status;

use crate::link::{Link, Memory};

/// The size of the unwritten deliveries at which no more are read from the partitions.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// A consumer's number on the lanes, and a partition.
pub type Source = (u32, usize);

/// A response with deliveries.
struct Sent {
    source: Source,
    first_token: u64,
    bytes: usize,
    memory: Option<Memory>,
}

pub struct Outgoing {
    /// The responses that the front end has no room for yet.
    waiting: VecDeque<v1::ConsumeResponse>,
    link: Option<Link>,
    transit: Transit<Sent>,
    /// Whether there has been no response since the last call to [`Self::keep_alive`].
    is_silent: bool,
}

impl Outgoing {
    pub fn new(link: Option<Link>) -> Outgoing {
        let progress = link.as_ref().map(|link| link.progress.clone()).unwrap_or_default();
        Outgoing { waiting: VecDeque::new(), link, transit: Transit::new(progress), is_silent: false }
    }

    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn pop(&mut self) -> Option<v1::ConsumeResponse> {
        self.waiting.pop_front()
    }

    pub fn push(&mut self, consumer: u32, response: Response) {
        let response = v1::ConsumeResponse { consumer, response: Some(response) };
        if let Some(link) = &self.link {
            link.queue(response.encoded_len());
        }
        self.is_silent = false;
        self.waiting.push_back(response);
    }

    /// Like [`Self::push`], but fails if there is no memory for the deliveries.
    pub fn push_deliveries(&mut self, consumer: u32, source: Source, deliveries: v1::Deliveries) -> Result<(), Status> {
        let bytes = deliveries.encoded_len();
        let memory = self.link.as_ref().map_or(Ok(None), |link| link.reserve(bytes))?;
        if bytes > LARGE_RESPONSE_BYTES {
            self.push(0, Response::Heartbeat(v1::Heartbeat { precedes_large_response: true }));
        }

        let first_token = tokens_of(&deliveries).min().unwrap_or(u64::MAX);
        self.transit.push(Sent { source, first_token, bytes, memory });
        self.push(consumer, Response::Deliveries(deliveries));
        self.transit.queued();
        Ok(())
    }

    /// Adds a heartbeat unless there has been a response since the last call.
    pub fn keep_alive(&mut self) {
        if std::mem::replace(&mut self.is_silent, true) && self.waiting.is_empty() {
            self.push(0, Response::Heartbeat(v1::Heartbeat::default()));
        }
    }

    /// Returns whether to read more from the partitions.
    pub fn has_room(&self) -> bool {
        let large = self.transit.iter().filter(|sent| sent.memory.is_some());
        self.waiting.is_empty() && large.map(|sent| sent.bytes).sum::<usize>() < UNWRITTEN_BYTES_MAX
    }

    pub fn holds_memory(&self) -> bool {
        self.transit.iter().any(|sent| sent.memory.is_some())
    }

    /// Waits until more has been written, and releases its memory. Cancel safe.
    pub async fn release_written(&mut self) {
        if let Some(link) = &self.link {
            link.progress.written().await;
        }
        self.transit.forget_written();
    }

    /// Keeps the memory of the last responses reserved until they have been written or dropped.
    pub async fn flush(mut self) {
        let Some(closed) = self.link.as_ref().map(|link| link.closed.clone()) else { return };
        while self.holds_memory() && closed.run_until_cancelled(self.release_written()).await.is_some() {}
    }

    /// Returns the first unwritten token of each source, if a slow link holds up deliveries.
    pub fn delayed(&mut self) -> Option<HashMap<Source, u64>> {
        self.transit.is_delayed().then(|| first_tokens(self.transit.iter()))
    }

    /// Returns the first unsent token of each source, if a slow transfer is in progress.
    pub fn interrupted(&self) -> Option<HashMap<Source, u64>> {
        self.transit.is_slow().then(|| first_tokens(self.transit.unsent()))
    }
}

pub fn tokens_of(deliveries: &v1::Deliveries) -> impl Iterator<Item = u64> {
    deliveries.deliveries.iter().map(|delivery| delivery.token)
}

fn first_tokens<'a>(responses: impl Iterator<Item = &'a Sent>) -> HashMap<Source, u64> {
    let mut tokens = HashMap::new();
    for sent in responses {
        tokens.entry(sent.source).or_insert(sent.first_token);
    }
    tokens
}
