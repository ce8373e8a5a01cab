//! Runs a recall or a reschedule, and reports its outcome.

use std::sync::Arc;

use bytes::Bytes;
use dwell_amqp::codec::Table;
use dwell_amqp::common::{MESSAGE_ID, Operation, Outcome, Request, consumable_name, typed_text};
use dwell_amqp::{Code, Failure};
use dwell_client::{Error as ClientError, Transaction};

use super::completion::{Completion, LinkId, Origin, Verdict};
use crate::address::Address;
use crate::context::Context;
use crate::error::Error;
use crate::message::{Sections, inbound, outbound};

/// The destination of a reply.
#[derive(Debug)]
pub enum ReplyTo {
    /// A link of this connection with a dynamic source. The reply bypasses its queue, so that it needs no write
    /// permission and is not blocked by a watermark.
    Link(LinkId),
    Address(Address),
}

/// A recall or a reschedule.
#[derive(Debug)]
pub struct Mutation {
    pub operation: Operation,
    pub queue: String,
    pub headers: Table,
    pub reply_to: Option<ReplyTo>,
    /// The encoded correlation ID of the reply.
    pub reply_id: Vec<u8>,
}

impl Mutation {
    /// Returns the ID of the messages to change, unless they are selected by their headers.
    pub fn message_id(&self) -> Option<String> {
        self.headers.get(MESSAGE_ID).map(|id| typed_text(&id).1)
    }

    /// Runs the request. Without a reply, the delivery is accepted only if the request has had its full effect.
    pub async fn run(self: Box<Self>, context: Arc<Context>, origin: Origin) -> Completion {
        let outcome = self.outcome(&context).await.unwrap_or_else(Outcome::Failed);
        let reply = || outbound::mutation_reply(&self.reply_id, &outcome.reply(None));

        let verdict = match (&self.reply_to, outcome.failure()) {
            (_, Some(failure)) if failure.code == Code::ConnectionForced => Verdict::Rejected(failure.clone().into()),
            (Some(ReplyTo::Link(link)), _) => {
                return Completion { origin, verdict: Verdict::Accepted, reply: Some((*link, reply())) };
            }
            (Some(ReplyTo::Address(address)), _) => match publish_reply(&context, address, reply()).await {
                Ok(()) => Verdict::Accepted,
                Err(error) => Verdict::Rejected(prefixed(&outcome, "the reply cannot be sent: ", error)),
            },
            (None, Some(failure)) => Verdict::Rejected(prefixed(&outcome, "", failure.clone().into())),
            (None, None) if outcome.is_done(self.operation) => Verdict::Accepted,
            (None, None) => Verdict::Rejected(Error::new(Code::PreconditionFailed, outcome.name())),
        };
        Completion::new(origin, verdict)
    }

    async fn outcome(&self, context: &Context) -> Result<Outcome, Failure> {
        let request = Request::parse(self.operation, &self.queue, &self.headers)?;
        let (_, client) = context.topology.find_queue(&consumable_name(self.queue.clone())?).await?;
        Ok(request.run(&client).await)
    }
}

/// Puts the name of the outcome at the start of an error's description.
fn prefixed(outcome: &Outcome, problem: &str, mut error: Error) -> Error {
    error.failure = Failure::new(error.failure.code, format!("{}: {problem}{}", outcome.name(), error.failure.reason));
    error
}

async fn publish_reply(context: &Context, address: &Address, reply: Bytes) -> Result<(), Error> {
    let message = inbound::publication(&reply, &Sections::read(&reply)?, address, &context.account.user)?;
    let message = message.client_address(context.client_address.as_str());

    // Unlike a publish, a transaction does not wait at a quota or watermark, which only recalls may be able to clear.
    match context.topology.client().transact(Transaction::new().publish(message)).await {
        // The queue is missing if the requester has stopped waiting.
        Ok(_) | Err(ClientError::Unroutable(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
