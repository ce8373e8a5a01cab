//! Handlers for `basic.publish` and transactions.

use dwell_client::{Error, ErrorReason};
use futures::FutureExt as _;

use super::confirms::PublishInfo;
use super::state::{Channel, CloseReason};
use super::transaction::{PendingMutation, Transaction, commit_atomically, split_acks};
use crate::codec::{MethodId, Reply};
use crate::connection::Content;
use crate::error::{Code, Failure};
use crate::message::celery_delay;
use crate::message::delay::Delay;
use crate::message::inbound;
use crate::mutation::Operation;
use crate::topology::queues::DIRECT_REPLY_TO;

/// The method ID of `basic.publish`. It identifies the failed method when a publish error is reported asynchronously.
const PUBLISH: MethodId = MethodId { class: 60, method: 40 };

impl Channel {
    pub(super) async fn publish(
        &mut self,
        exchange: String,
        routing_key: String,
        mandatory: bool,
        mut content: Content,
    ) -> Result<(), Failure> {
        if let Some(transaction) = &mut self.transaction {
            transaction.reserve(&self.context.transaction_memory, &self.context.account, &content)?;
            // Copy the body to release its reservation in the memory pool for incoming messages. Otherwise, a later
            // publish could block waiting for that memory, and the gateway would never read the client's `tx.commit`.
            content.body = content.body.to_vec().into();
        }
        if let Some(operation) = Operation::of_exchange(&exchange) {
            let properties = self.resolve_reply_to(content)?.properties;
            return Box::pin(self.submit_mutation(PendingMutation { operation, queue: routing_key, properties })).await;
        }
        let (additional_keys, content) = inbound::additional_keys(self.resolve_reply_to(content)?)?;
        let mandatory = mandatory.then(|| Box::new(content.clone()));
        let bytes = content.body.len();
        let has_valid_destination = match exchange.as_str() {
            "" => std::iter::once(&routing_key).chain(&additional_keys).any(|queue| inbound::is_valid_name(queue)),
            exchange => inbound::is_valid_name(exchange),
        };
        // Inside a transaction, always use Celery's delay queues instead of Dwell's native delays. If a native delayed
        // publish failed, it would be too late to fall back to the delay queues in the same transaction. Nor may the
        // countdown replace a delay that a header requests.
        let celery_exit = celery_delay::exit(&exchange, &routing_key).filter(|_| {
            let delay = content.properties.headers.as_ref().map(Delay::requested_by);
            self.transaction.is_none() && !matches!(delay, Some(Ok(Some(Delay::After(_) | Delay::Until(_)))))
        });
        let message = inbound::message(&exchange, &routing_key, additional_keys, content, &self.context.account.user)?;
        let message = message.client_address(self.client_address.as_str());
        // An exchange may have been deleted since it was looked up.
        if self.transaction.as_ref().is_none_or(|transaction| transaction.publications.is_empty()) {
            self.exchanges.clear();
        }
        if self.transaction.is_some() {
            Box::pin(self.check_exchange(&exchange)).await?;
        }
        let number = self.confirms.as_mut().map_or(0, |confirms| confirms.next_number());
        let (message, celery_fallback) = match celery_exit {
            Some((exit, delay)) => (message.clone().exchange(exit).delay(delay), Some(Box::new(message))),
            None => (message, None),
        };
        let info =
            PublishInfo { exchange, routing_key, has_valid_destination, mandatory, number, bytes, celery_fallback };
        if let Some(transaction) = &mut self.transaction {
            transaction.publications.push((info, message));
            return Ok(());
        }
        let confirm = match info.has_valid_destination {
            true => Some(self.settlements.drive_while(self.context.account.publisher.submit_one(message)).await?),
            false => None,
        };
        self.unconfirmed_bytes += bytes;
        self.publications.push(info, confirm);
        Ok(())
    }

    /// Replaces the direct reply-to pseudo-queue with this channel's reply queue.
    fn resolve_reply_to(&self, content: Content) -> Result<Content, Failure> {
        if content.properties.reply_to.as_deref() != Some(DIRECT_REPLY_TO.as_bytes()) {
            return Ok(content);
        }
        match &self.replies {
            Some((_, queue)) => Ok(inbound::with_reply_to(content, queue.clone())),
            None => Err(Failure::precondition("fast reply consumer does not exist")),
        }
    }

    /// Handles the result of one publish, followed by the results of any later publishes that have already completed.
    pub(super) async fn handle_confirms(
        &mut self,
        info: PublishInfo,
        outcome: Result<(), Error>,
    ) -> Result<(), CloseReason> {
        let mut next = Some((info, outcome));
        while let Some((info, outcome)) = next {
            let number = info.number;
            self.unconfirmed_bytes -= info.bytes;
            let concluded = match outcome {
                Ok(()) => Ok(true),
                failed => Box::pin(self.resolve_publish(info, failed)).await,
            };
            let is_ack = match concluded {
                Ok(is_ack) => is_ack,
                Err(failure) => {
                    // Send the confirms for earlier publishes before closing the channel.
                    self.confirms.iter_mut().for_each(|confirms| confirms.flush(&mut self.outbox));
                    return Err(CloseReason::Failed(failure.caused_by(PUBLISH)));
                }
            };
            if let Some(confirms) = &mut self.confirms
                && number > 0
            {
                confirms.add(number, is_ack, &mut self.outbox);
            }
            next = self.publications.next().now_or_never().flatten();
        }
        if let Some(confirms) = &mut self.confirms {
            confirms.flush(&mut self.outbox);
        }
        Ok(())
    }

    /// Returns `true` if the publish should be acked, or `false` if it should be nacked. Unroutable messages are acked.
    /// Those published with the `mandatory` flag are also sent back to the client with `basic.return`.
    async fn resolve_publish(&mut self, mut info: PublishInfo, outcome: Result<(), Error>) -> Result<bool, Failure> {
        let outcome = match (outcome, info.celery_fallback.take()) {
            // Celery's delivery exchange has no matching binding yet, or the user lacks write permission on that
            // exchange. Fall back to Celery's delay queues. A denial after a failover has an unknown outcome, and a
            // duplicate is better than a lost task.
            (Err(Error::Unroutable(_) | Error::PermissionDenied(_) | Error::Unknown(_)), Some(message)) => {
                let confirm = self.settlements.drive_while(self.context.account.publisher.submit_one(*message)).await?;
                self.settlements.drive_while(confirm).await.map(drop)
            }
            (outcome, _) => outcome,
        };
        match outcome {
            Ok(()) => Ok(true),
            Err(Error::Unroutable(_)) => {
                self.check_exchange(&info.exchange).await?;
                let PublishInfo { exchange, routing_key, mandatory, .. } = info;
                if let Some(content) = mandatory {
                    self.outbox.write(&Reply::Returned { code: 312, text: "NO_ROUTE", exchange, routing_key });
                    self.outbox.write_content(&content.properties, &content.body);
                }
                Ok(true)
            }
            Err(Error::Rejected { .. }) => Ok(false),
            Err(Error::PermissionDenied(_)) if self.context.topology.is_internal(&info.exchange).await => {
                let subject = format!("cannot publish to internal exchange '{}'", info.exchange);
                Err(Failure::about(Code::AccessRefused, &subject, ""))
            }
            Err(
                error @ (Error::InvalidArgument(_)
                | Error::PermissionDenied(_)
                | Error::FailedPrecondition(_)
                // The credentials are no longer valid, so every further publish would fail. Disconnect the client so
                // that it can reconnect with new ones.
                | Error::Unauthenticated(_)),
            ) => Err(error.into()),
            // A nack would not tell the publisher that it must correct the message.
            Err(error) if error.reason() == Some(ErrorReason::CalendarNotFound) => Err(error.into()),
            Err(error) if info.number > 0 && !error.is_namespace_not_found() => Ok(false),
            // Without publisher confirms, closing with an error is the only way to notify the client that the message
            // may be lost.
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn commit(&mut self) -> Result<(), Failure> {
        // A refused transaction stays in place, so that closing the channel requeues its deliveries.
        self.transaction.as_ref().map_or(Ok(()), Transaction::check_atomic)?;
        let Some(transaction) = self.transaction.replace(Transaction::default()) else { return Err(no_transaction()) };
        let Transaction { publications, settled, mutation, reservations: _reservations, .. } = transaction;
        if let Some(mutation) = mutation {
            return Box::pin(self.run_mutation(*mutation)).await;
        }
        let (publications, stray): (Vec<_>, Vec<_>) =
            publications.into_iter().partition(|(info, _)| info.has_valid_destination);
        let (published, messages): (Vec<_>, Vec<_>) = publications.into_iter().unzip();
        let (acked, others) = split_acks(settled);
        let committed = commit_atomically(&self.context.client(), &messages, &acked).await;
        // Unroutable messages are dropped or returned, just as they would be without a transaction.
        let outcomes = match committed {
            Ok(_) => Vec::new(),
            Err(error @ Error::Unroutable(_)) => vec![Err(error)],
            Err(Error::NotAllStored { outcomes }) => {
                outcomes.into_iter().map(|outcome| outcome.stored().map(drop)).collect()
            }
            Err(error) => {
                // The error closes the channel, which requeues these deliveries.
                let others = others.into_iter().flat_map(|(batch, _)| batch);
                acked.into_iter().chain(others).for_each(|held| self.unacked.insert(held));
                return Err(error.into());
            }
        };
        for consumer in acked.into_iter().filter_map(|held| self.consumers.settled(held.consumer?)) {
            self.settlements.close(consumer);
        }
        others.into_iter().for_each(|(batch, settlement)| self.settle_deliveries(batch, settlement));
        self.update_credit().await;
        self.settlements.finish().await;
        for (info, outcome) in published.into_iter().zip(outcomes) {
            self.resolve_publish(info, outcome).await?;
        }
        for (info, _) in stray {
            self.resolve_publish(info, Err(Error::Unroutable(Default::default()))).await?;
        }
        Ok(())
    }

    /// Rolls back the transaction. Its publishes are discarded, and any deliveries that it acked, nacked or rejected
    /// become unacknowledged again.
    pub(super) fn roll_back(&mut self) -> Result<(), Failure> {
        let Some(transaction) = self.transaction.replace(Transaction::default()) else { return Err(no_transaction()) };
        transaction.settled.into_iter().for_each(|(held, _)| self.unacked.insert(held));
        Ok(())
    }
}

fn no_transaction() -> Failure {
    Failure::precondition("channel is not transactional")
}
