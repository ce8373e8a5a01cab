//! Runs a channel's [recalls and reschedules](crate::mutation), and sends their replies.

use dwell_client::{Client, Error, Transaction};

use super::state::Channel;
use super::transaction::{PendingMutation, mutation_not_alone};
use crate::codec::{Delivered, Reply, Table};
use crate::connection::Content;
use crate::error::{Code, Failure};
use crate::message::inbound;
use crate::mutation::{Operation, Outcome, Request};
use crate::topology::queues::consumable_name;

impl Channel {
    /// Runs a request, or defers it until the commit.
    pub(super) async fn submit_mutation(&mut self, mutation: PendingMutation) -> Result<(), Failure> {
        let Some(transaction) = &mut self.transaction else { return self.run_mutation(mutation).await };
        match transaction.mutation.replace(Box::new(mutation)) {
            Some(_) => Err(mutation_not_alone()),
            None => Ok(()),
        }
    }

    /// Runs a request, replies to it and confirms it. The channel's earlier publishes must have been confirmed.
    pub(super) async fn run_mutation(&mut self, mutation: PendingMutation) -> Result<(), Failure> {
        let PendingMutation { operation, queue, properties } = mutation;
        let headers = properties.headers.unwrap_or_default();
        let outcome = match self.check_mutation(operation, queue, &headers).await {
            Ok((request, client)) => request.run(&client).await,
            Err(failure) => Outcome::Failed(failure),
        };
        let reply_to = properties.reply_to.and_then(|name| String::from_utf8(name.to_vec()).ok());
        let reply_to = reply_to.filter(|name| inbound::is_valid_name(name));
        if let Some(failure) = outcome.failure()
            && (reply_to.is_none() || self.transaction.is_some() || failure.code == Code::ConnectionForced)
        {
            return Err(failure.clone());
        }
        if let Some(reply_to) = reply_to {
            self.send_reply(reply_to, outcome.reply(properties.correlation_id)).await.map_err(|failure| {
                let reason = format!("the outcome '{}' cannot be sent to reply_to: {}", outcome.name(), failure.reason);
                Failure::new(failure.code, reason)
            })?;
        }
        if let Some(confirms) = &mut self.confirms {
            let number = confirms.next_number();
            confirms.add(number, outcome.failure().is_none(), &mut self.outbox);
            confirms.flush(&mut self.outbox);
        }
        // Flush now, so that replies neither wait for later requests nor pile up for a client that does not read. If the
        // client is gone, the commands that it has sent must still run.
        self.finish_transfer().await?;
        let _ = self.settlements.drive_while(self.outbox.flush()).await;
        Ok(())
    }

    /// Parses a request, and checks that its queue is not private to another connection.
    async fn check_mutation(
        &mut self,
        operation: Operation,
        queue: String,
        headers: &Table,
    ) -> Result<(Request, Client), Failure> {
        let request = Request::parse(operation, &queue, headers)?;
        let (_, client) = self.context.topology.find_queue(&consumable_name(queue)?).await?;
        Ok((request, client))
    }

    async fn send_reply(&mut self, reply_to: String, reply: Content) -> Result<(), Failure> {
        // A direct reply bypasses its queue, so that it needs no write permission and is not blocked by a watermark.
        if let Some((consumer, _)) = self.replies.as_ref().filter(|(_, queue)| *queue == reply_to) {
            let tag = self.unacked.next_tag();
            let delivered = Delivered { tag, redelivered: false, exchange: String::new(), routing_key: reply_to };
            self.outbox.write(&Reply::Deliver { consumer: consumer.clone(), delivered });
            self.outbox.write_content(&reply.properties, &reply.body);
            return Ok(());
        }
        let message = inbound::message("", &reply_to, Vec::new(), reply, &self.context.account.user)?;
        let message = message.client_address(self.client_address.as_str());
        // Unlike a publish, a transaction does not wait at a quota or watermark. Waiting could take forever, because
        // the acks and recalls that would make room are queued behind this request.
        let client = self.context.client();
        match client.transact(Transaction::new().publish(message)).await {
            // The queue is missing if the requester has stopped waiting.
            Ok(_) | Err(Error::Unroutable(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
