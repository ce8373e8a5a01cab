//! The producers on a stream whose later requests must fail. Partitions cannot tell, because they accept gaps.

use std::collections::HashMap;

use dwell_proto::v1::{ErrorReason, Failure, ProducerSequence};
use tonic::{Code, Status};

use crate::error::is_stored;

/// The maximum number of such producers.
const STOPS_MAX: usize = 1000;

/// The request with which a producer has stopped.
#[derive(Clone, Copy)]
struct Stop {
    sequence: u64,
    /// Whether the request has used up its number and closed the producer. Otherwise, it has left a gap.
    has_ended: bool,
    /// Whether the client will send the request again with the same number.
    is_retried: bool,
}

#[derive(Default)]
pub struct Stops(HashMap<String, Stop>);

impl Stops {
    pub fn contains(&self, producer: &ProducerSequence) -> bool {
        self.0.contains_key(&producer.producer_id)
    }

    pub fn is_full(&self) -> bool {
        self.0.len() > STOPS_MAX
    }

    /// Returns whether a request follows one that its client will retry, which it must not overtake.
    pub fn follows_retry(&self, producer: &ProducerSequence) -> bool {
        self.0.get(&producer.producer_id).is_some_and(|stop| stop.is_retried && producer.sequence > stop.sequence)
    }

    /// Returns the error for a request that follows its producer's stop.
    pub fn error_for(&self, producer: &ProducerSequence) -> Option<Status> {
        let got = producer.sequence;
        let &Stop { sequence, has_ended, .. } = self.0.get(&producer.producer_id).filter(|stop| got > stop.sequence)?;
        if has_ended {
            let message = format!("request {sequence} has closed the producer; continue with a new producer ID");
            return Some(ErrorReason::ProducerEnded.status(message));
        }
        let message = format!("the producer sent request {got}, but request {sequence} is missing; send that first");
        Some(Failure::new(ErrorReason::SequenceGap, message).with("expected", sequence).into())
    }

    /// Takes in the result of a request.
    pub fn record(&mut self, producer: ProducerSequence, refusal: Option<&Status>) {
        let ProducerSequence { producer_id, sequence, close_on_error, .. } = producer;
        if self.0.get(&producer_id).is_some_and(|stop| stop.sequence < sequence) {
            return;
        }

        match refusal {
            Some(status) if !is_stored(status) || close_on_error => {
                let has_ended = is_stored(status);
                let is_retried = !has_ended && status.code() == Code::ResourceExhausted;
                self.0.insert(producer_id, Stop { sequence, has_ended, is_retried });
            }
            _ if self.0.get(&producer_id).is_some_and(|stop| stop.sequence == sequence) => {
                self.0.remove(&producer_id);
            }
            _ => {}
        }
    }
}
