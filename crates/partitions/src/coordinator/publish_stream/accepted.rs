//! Predicts whether the partitions will accept a request, from those that they have accepted.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault};

use dwell_proto::v1;
use twox_hash::XxHash3_64;

/// The number of destinations at which all are forgotten.
const DESTINATIONS_MAX: usize = 4096;

/// The number of messages for each destination, by a hash of its names.
#[derive(Default)]
pub struct Load(HashMap<u64, usize>);

impl Load {
    pub fn of(request: &v1::PublishRequest) -> Load {
        let mut load = Load::default();
        for run in request.messages.chunk_by(|one, other| destination(one) == destination(other)) {
            let hash = BuildHasherDefault::<XxHash3_64>::default().hash_one(destination(&run[0]));
            // Only routing through an exchange can be too much work for one request.
            let weight = if run[0].exchange.is_empty() { 0 } else { run.len() };
            *load.0.entry(hash).or_default() += weight;
        }
        load
    }
}

/// The highest load that one request has brought to each destination.
#[derive(Default)]
pub struct Accepted(Load);

impl Accepted {
    pub fn covers(&self, load: &Load) -> bool {
        load.0.iter().all(|(destination, messages)| self.0.0.get(destination).is_some_and(|most| most >= messages))
    }

    pub fn add(&mut self, load: Load) {
        let known = &mut self.0.0;
        if known.len() >= DESTINATIONS_MAX {
            known.clear();
        }
        for (destination, messages) in load.0 {
            let most = known.entry(destination).or_default();
            *most = messages.max(*most);
        }
    }
}

/// Returns the names whose absence would make a partition refuse a whole request.
fn destination(message: &v1::PublishMessage) -> [&str; 3] {
    let queue = if message.exchange.is_empty() { &message.routing_key } else { &message.queue };
    [&message.exchange, queue, message.calendar.as_ref().map_or("", |calendar| &calendar.name)]
}
