//! The result of a request, and the link that it goes back to.

use bytes::Bytes;

use crate::error::Error;

/// The identity of a link. A client can reuse a channel and a handle while a request is in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LinkId {
    pub channel: u16,
    pub handle: u32,
    /// A number that no other link of the connection has had.
    pub serial: u64,
}

/// The delivery that carried a request.
#[derive(Debug, Clone, Copy)]
pub struct Origin {
    pub link: LinkId,
    /// The delivery's ID, or `None` if the client has settled it and expects no outcome.
    pub delivery_id: Option<u32>,
}

/// The outcome of a delivery from the client.
#[derive(Debug)]
pub enum Verdict {
    /// The message is on disk on a majority of replicas, or the request has run.
    Accepted,
    /// The message was routed to no queue.
    Released,
    Rejected(Error),
}

/// A request that has ended.
#[derive(Debug)]
pub struct Completion {
    pub origin: Origin,
    pub verdict: Verdict,
    /// An encoded message, and the link on which to send it.
    pub reply: Option<(LinkId, Bytes)>,
}

impl Completion {
    pub fn new(origin: Origin, verdict: Verdict) -> Completion {
        Completion { origin, verdict, reply: None }
    }
}
