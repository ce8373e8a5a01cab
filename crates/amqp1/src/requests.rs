//! The publishes, recalls and management requests of a connection that are in progress.
//!
//! Publishes take effect in the order of their arrival. A recall or a reschedule runs after the earlier publishes, and
//! before anything later that it could affect. Management requests wait for neither.

mod completion;
mod mutation;

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};

use bytes::Bytes;
use dwell_client::{Confirm, Error as ClientError, PublishMessage};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};

pub use self::completion::{Completion, LinkId, Origin, Verdict};
pub use self::mutation::{Mutation, ReplyTo};
use crate::context::Context;
use crate::error::Error;
use crate::management;

/// The number and the total size of waiting requests at which the gateway stops taking messages from the connection.
const WAITING_MAX: usize = 2048;
const WAITING_BYTES_MAX: usize = 4 << 20;
/// The maximum number of recalls and reschedules in progress, and of lookups for unroutable messages.
const CONCURRENT_MAX: usize = 64;
/// The same, together with management requests.
const RUNNING_MAX: usize = 2 * CONCURRENT_MAX;

/// A message that a client has sent.
#[expect(clippy::large_enum_variant, reason = "nearly all requests are publishes")]
pub enum Request {
    /// A message to publish, with its exchange.
    Publish(PublishMessage, String),
    Mutation(Box<Mutation>),
}

/// A request that has left the waiting line.
enum Submitted {
    Submitting(BoxFuture<'static, Result<Confirm, ClientError>>, String),
    Confirming(Confirm, String),
    Mutation(Box<Mutation>),
}

/// The messages that a recall or a reschedule may change.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Scope {
    Id(String),
    Any,
}

/// The requests of one connection.
pub struct Requests {
    context: Arc<Context>,
    /// The requests that wait for the publisher or for a conflicting request, with their sizes.
    waiting: VecDeque<(Origin, Request, usize)>,
    waiting_bytes: usize,
    /// Only the last of these can be [`Submitted::Submitting`].
    submitted: VecDeque<(Origin, Submitted)>,
    /// The scope of each recall and reschedule that is submitted or running.
    scopes: Vec<Scope>,
    running: FuturesUnordered<BoxFuture<'static, (Completion, Option<Scope>)>>,
}

impl Scope {
    fn of(mutation: &Mutation) -> Scope {
        mutation.message_id().map_or(Scope::Any, Scope::Id)
    }

    fn conflicts_with(&self, request: &Request) -> bool {
        match (self, request) {
            (Scope::Any, _) => true,
            (Scope::Id(id), Request::Publish(message, _)) => *id == message.message().message_id,
            (Scope::Id(id), Request::Mutation(mutation)) => mutation.message_id().is_none_or(|other| other == *id),
        }
    }
}

impl Requests {
    pub fn new(context: Arc<Context>) -> Requests {
        Requests {
            context,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            submitted: VecDeque::new(),
            scopes: Vec::new(),
            running: FuturesUnordered::new(),
        }
    }

    /// Returns true if no request is in progress.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.submitted.is_empty() && self.running.is_empty()
    }

    /// Returns true if a new request would have to wait, so that publishers should get no more credit.
    pub fn is_blocked(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns true if no request may be added.
    pub fn is_full(&self) -> bool {
        self.waiting.len() >= WAITING_MAX
            || self.waiting_bytes >= WAITING_BYTES_MAX
            || self.running.len() >= RUNNING_MAX
    }

    /// Adds a request whose message had the size `bytes`.
    pub fn push(&mut self, origin: Origin, request: Request, bytes: usize) {
        self.waiting.push_back((origin, request, bytes));
        self.waiting_bytes += bytes;
    }

    /// Starts a management request. Its link has credit for only one at a time.
    pub fn manage(&mut self, origin: Origin, request: Bytes, reply_link: LinkId) {
        let context = self.context.clone();
        self.running.push(Box::pin(async move {
            let completion = match management::run(&context, &request).await {
                Ok(reply) => Completion { origin, verdict: Verdict::Accepted, reply: Some((reply_link, reply)) },
                Err(error) => Completion::new(origin, Verdict::Rejected(error)),
            };
            (completion, None)
        }));
    }

    /// Advances the requests, and adds those that have ended to `completed`. Returns whether anything changed.
    pub fn poll(&mut self, task: &mut TaskContext<'_>, completed: &mut Vec<Completion>) -> bool {
        let before = (self.waiting.len(), self.submitted.len(), completed.len());
        while let Poll::Ready(Some((completion, scope))) = self.running.poll_next_unpin(task) {
            if let Some(index) = self.scopes.iter().position(|other| scope.as_ref() == Some(other)) {
                self.scopes.swap_remove(index);
            }
            completed.push(completion);
        }

        while self.poll_submitting(task, completed).is_ready() && self.submit_next() {}
        while self.running.len() < CONCURRENT_MAX && self.poll_oldest(task, completed).is_ready() {}

        let is_changed = before != (self.waiting.len(), self.submitted.len(), completed.len());
        if is_changed && self.is_empty() {
            self.waiting.shrink_to(16);
            self.submitted.shrink_to(16);
        }
        is_changed
    }

    /// Waits until the publisher has taken the latest message.
    fn poll_submitting(&mut self, task: &mut TaskContext<'_>, completed: &mut Vec<Completion>) -> Poll<()> {
        let Some((origin, latest)) = self.submitted.back_mut() else { return Poll::Ready(()) };
        let Submitted::Submitting(submitting, exchange) = latest else { return Poll::Ready(()) };

        match std::task::ready!(submitting.poll_unpin(task)) {
            Ok(confirm) => *latest = Submitted::Confirming(confirm, std::mem::take(exchange)),
            Err(error) => {
                completed.push(Completion::new(*origin, Verdict::Rejected(rejection(error))));
                self.submitted.pop_back();
            }
        }
        Poll::Ready(())
    }

    /// Moves the oldest waiting request on, unless it conflicts with a recall or reschedule. Returns whether it did.
    fn submit_next(&mut self) -> bool {
        let scopes = &self.scopes;
        let may_start = |(_, request, _): &mut (Origin, Request, usize)| {
            scopes.len() < CONCURRENT_MAX && !scopes.iter().any(|scope| scope.conflicts_with(request))
        };
        let Some((origin, request, bytes)) = self.waiting.pop_front_if(may_start) else { return false };
        self.waiting_bytes -= bytes;

        let submitted = match request {
            Request::Publish(message, exchange) => {
                let publisher = self.context.account.publisher.clone();
                Submitted::Submitting(Box::pin(async move { publisher.submit_one(message).await }), exchange)
            }
            Request::Mutation(mutation) => {
                self.scopes.push(Scope::of(&mutation));
                Submitted::Mutation(mutation)
            }
        };
        self.submitted.push_back((origin, submitted));
        true
    }

    /// Waits for the oldest submitted publish, or starts the oldest recall or reschedule.
    fn poll_oldest(&mut self, task: &mut TaskContext<'_>, completed: &mut Vec<Completion>) -> Poll<()> {
        let outcome = match self.submitted.front_mut() {
            None | Some((_, Submitted::Submitting(..))) => return Poll::Pending,
            Some((_, Submitted::Confirming(confirm, _))) => std::task::ready!(confirm.poll_unpin(task)).map(drop),
            Some((_, Submitted::Mutation(_))) => Ok(()),
        };
        let Some((origin, submitted)) = self.submitted.pop_front() else { return Poll::Pending };

        match (submitted, outcome) {
            (Submitted::Mutation(mutation), _) => {
                let scope = Scope::of(&mutation);
                let running = mutation.run(self.context.clone(), origin);
                self.running.push(Box::pin(running.map(|completion| (completion, Some(scope)))));
            }
            (_, Ok(())) => completed.push(Completion::new(origin, Verdict::Accepted)),
            (Submitted::Confirming(_, exchange), Err(ClientError::Unroutable(_))) if !exchange.is_empty() => {
                let context = self.context.clone();
                self.running.push(Box::pin(async move {
                    let found = context.topology.require_exchange(&exchange).await;
                    let verdict =
                        found.map_or_else(|failure| Verdict::Rejected(failure.into()), |()| Verdict::Released);
                    (Completion::new(origin, verdict), None)
                }));
            }
            (_, Err(ClientError::Unroutable(_))) => completed.push(Completion::new(origin, Verdict::Released)),
            (_, Err(error)) => completed.push(Completion::new(origin, Verdict::Rejected(rejection(error)))),
        }
        Poll::Ready(())
    }
}

fn rejection(error: ClientError) -> Error {
    match error {
        ClientError::Rejected { .. } | ClientError::ResourceExhausted(_) => {
            Error::from(error).with_condition("amqp:resource-limit-exceeded")
        }
        error => error.into(),
    }
}
