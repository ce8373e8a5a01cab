//! Publications on their way, and what their client is told of them.

use std::pin::Pin;
use std::task::{Context, Poll};

use dwell_client::{Confirm, Error, PublishMessage, Published};
use futures::FutureExt as _;

use crate::codec::Reply;
use crate::connection::Content;
use crate::outbox::Outbox;
use crate::publishing::is_name;

/// A message that was handed on, until it is known what became of it.
#[derive(Debug)]
pub struct Publication {
    about: Option<About>,
    /// None: it leads nowhere, and was not handed on.
    confirm: Option<Confirm>,
}

/// What is to be known of a publication when it is over.
#[derive(Debug)]
pub struct About {
    /// Where it went.
    pub exchange: String,
    /// With which key.
    pub routing_key: String,
    /// To be sent back if it reaches no queue.
    pub mandatory: Option<Content>,
    /// Its number among those that are confirmed; 0: it is not.
    pub number: u64,
    /// Of its body.
    pub bytes: usize,
    /// As it enters the ladder of delays that it was spared: see [`crate::delay_ladder`].
    pub spared: Option<Box<PublishMessage>>,
}

impl About {
    /// False if it goes to a name that no exchange, or no queue, can have.
    pub fn may_arrive(&self) -> bool {
        is_name(if self.exchange.is_empty() { &self.routing_key } else { &self.exchange })
    }
}

impl Publication {
    /// One that waits for its confirm.
    pub fn new(about: About, confirm: Option<Confirm>) -> Publication {
        Publication { about: Some(about), confirm }
    }
}

impl Future for Publication {
    type Output = (About, Result<(), Error>);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let published: Result<Vec<Published>, Error> = match &mut self.confirm {
            Some(confirm) => std::task::ready!(confirm.poll_unpin(context)),
            None => Err(Error::Unroutable(String::new())),
        };
        match self.about.take() {
            Some(about) => Poll::Ready((about, published.map(drop))),
            None => Poll::Pending,
        }
    }
}

/// The confirms of a channel: one says as much as many, as long as nothing was refused between them.
#[derive(Debug, Default)]
pub struct Confirms {
    last_number: u64,
    /// The last one that is confirmed and not told of, and whether others before it are not either.
    waiting: Option<(u64, bool)>,
}

impl Confirms {
    /// The number of the next publication.
    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// A publication is safe, or not. They come in the order of their numbers.
    pub fn add(&mut self, number: u64, is_safe: bool, outbox: &mut Outbox) {
        if is_safe {
            self.waiting = Some((number, self.waiting.is_some()));
        } else {
            self.tell(outbox);
            outbox.write(&Reply::Nack { tag: number, multiple: false });
        }
    }

    /// Writes what is to be told.
    pub fn tell(&mut self, outbox: &mut Outbox) {
        if let Some((tag, multiple)) = self.waiting.take() {
            outbox.write(&Reply::Ack { tag, multiple });
        }
    }
}
