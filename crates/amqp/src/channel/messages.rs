//! What a channel does with messages.

use std::time::Duration;

use dwell_client::{ConsumeOptions, Error, Queue};
use futures::FutureExt as _;

use super::queues::{REPLIES, of_queue, random_name};
use super::settling::Verdict;
use super::{Channel, End, Transaction};
use crate::codec::{MethodId, Reply};
use crate::confirms::{About, Publication};
use crate::connection::Content;
use crate::consumers::{Window, limit};
use crate::delay_ladder;
use crate::delayed_retry::DelayedRetry;
use crate::failure::{Code, Failure};
use crate::publishing;
use crate::transfer::Announcement;

/// How long leases outlive this process: then its clients' messages are others' to try. Longer than it takes to come back to a new
/// leader, and with an election still less than five seconds.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// What a transaction publishes at most: messages, and bytes of bodies.
const TRANSACTION_MAX: usize = 1000;
const TRANSACTION_BYTES_MAX: usize = 30 * 1024 * 1024;
/// `basic.publish`, which is long over when it is known that it failed.
const PUBLISH: MethodId = MethodId { class: 60, method: 40 };

impl Channel {
    pub(super) async fn publish(
        &mut self,
        exchange: String,
        routing_key: String,
        mandatory: bool,
        content: Content,
    ) -> Result<(), Failure> {
        self.around.metrics.published.inc();
        let (further_keys, content) = publishing::further_keys(self.addressed(content)?)?;
        let (mandatory, bytes) = (mandatory.then(|| content.clone()), content.body.len());
        let message = publishing::message(&exchange, &routing_key, further_keys, content, &self.around.account.user)?;
        if self.transaction.is_some() {
            Box::pin(self.check_exchange(&exchange)).await?;
        }
        let number = self.confirms.as_mut().map_or(0, |confirms| confirms.next_number());
        let (message, spared) = match delay_ladder::exit(&exchange, &routing_key) {
            Some((exit, delay)) => (message.clone().exchange(exit).delay(delay), Some(Box::new(message))),
            None => (message, None),
        };
        let about = About { exchange, routing_key, mandatory, number, bytes, spared };
        if let Some(transaction) = &mut self.transaction {
            transaction.bytes += bytes;
            if transaction.publications.len() == TRANSACTION_MAX || transaction.bytes > TRANSACTION_BYTES_MAX {
                let reason =
                    format!("a transaction has at most {TRANSACTION_MAX} messages, and {TRANSACTION_BYTES_MAX} bytes");
                return Err(Failure::new(Code::PreconditionFailed, reason));
            }
            transaction.publications.push((about, message));
            return Ok(());
        }
        let confirm = match about.may_arrive() {
            true => Some(self.settling.beside(self.around.account.publisher.submit_one(message)).await?),
            false => None,
        };
        self.unconfirmed_bytes += bytes;
        self.publications.push_back(Publication::new(about, confirm));
        Ok(())
    }

    /// Replies to the pseudo-queue go to the channel's own.
    fn addressed(&self, content: Content) -> Result<Content, Failure> {
        if content.properties.reply_to.as_deref() != Some(REPLIES.as_bytes()) {
            return Ok(content);
        }
        match &self.replies {
            Some((_, queue)) => Ok(publishing::with_reply_to(content, queue.clone())),
            None => Err(Failure::new(Code::PreconditionFailed, "fast reply consumer does not exist")),
        }
    }

    /// Takes what has become of a publication, and of those behind it that are over by now, too.
    pub(super) async fn take_outcomes(&mut self, about: About, outcome: Result<(), Error>) -> Result<(), End> {
        let mut next = Some((about, outcome));
        while let Some((about, outcome)) = next {
            let number = about.number;
            self.unconfirmed_bytes -= about.bytes;
            let concluded = match outcome {
                Ok(()) => Ok(true),
                failed => Box::pin(self.conclude(about, failed)).await,
            };
            let is_safe = match concluded {
                Ok(is_safe) => is_safe,
                Err(failure) => {
                    // What was confirmed before is so.
                    self.confirms.iter_mut().for_each(|confirms| confirms.tell(&mut self.outbox));
                    return Err(End::Failed(failure.caused_by(PUBLISH)));
                }
            };
            if let Some(confirms) = &mut self.confirms
                && number > 0
            {
                confirms.add(number, is_safe, &mut self.outbox);
            }
            next = futures::StreamExt::next(&mut self.publications).now_or_never().flatten();
        }
        if let Some(confirms) = &mut self.confirms {
            confirms.tell(&mut self.outbox);
        }
        Ok(())
    }

    /// True if nothing is lost that the client wants kept. What leads nowhere is not, and goes back to it if it said so.
    async fn conclude(&mut self, mut about: About, outcome: Result<(), Error>) -> Result<bool, Failure> {
        let outcome = match (outcome, about.spared.take()) {
            // Nobody waits where it would come out, so far, or its publisher may not write there: it takes the ladder.
            (Err(Error::Unroutable(_) | Error::PermissionDenied(_)), Some(message)) => {
                let confirm = self.settling.beside(self.around.account.publisher.submit_one(*message)).await?;
                self.settling.beside(confirm).await.map(drop)
            }
            (outcome, _) => outcome,
        };
        match outcome {
            Ok(()) => Ok(true),
            Err(Error::Unroutable(_)) => {
                self.check_exchange(&about.exchange).await?;
                let About { exchange, routing_key, mandatory, .. } = about;
                if let Some(content) = mandatory {
                    self.outbox.write(&Reply::Returned { code: 312, text: "NO_ROUTE", exchange, routing_key });
                    self.outbox.write_content(&content.properties, &content.body);
                }
                Ok(true)
            }
            Err(Error::Rejected { .. }) => Ok(false),
            Err(Error::PermissionDenied(_)) if self.is_internal(&about.exchange).await => {
                let reason = format!("cannot publish to internal exchange '{}' in vhost '/'", about.exchange);
                Err(Failure::new(Code::AccessRefused, reason))
            }
            Err(
                error @ (Error::InvalidArgument(_)
                | Error::PermissionDenied(_)
                | Error::FailedPrecondition(_)
                // The login has ended: nothing will be stored any more, and a client that connects anew may have another one.
                | Error::Unauthenticated(_)),
            ) => Err(error.into()),
            Err(error) if about.number > 0 && !error.is_no_namespace() => Ok(false),
            // Without confirms there is no other way to say that it may be lost.
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn commit(&mut self) -> Result<(), Failure> {
        let Some(transaction) = self.transaction.replace(Transaction::default()) else { return Err(no_transaction()) };
        let Transaction { publications, settled, .. } = transaction;
        let (publications, stray): (Vec<_>, Vec<_>) =
            publications.into_iter().partition(|(about, _)| about.may_arrive());
        let (acked, others): (Vec<_>, Vec<_>) = settled.into_iter().partition(|(_, verdict)| *verdict == Verdict::Ack);
        if !publications.is_empty() || !acked.is_empty() {
            let mut transaction = dwell_client::Transaction::new();
            for (held, _) in &acked {
                transaction = transaction.ack(&held.delivery);
            }
            let mut published = Vec::with_capacity(publications.len());
            for (about, message) in publications {
                published.push(about);
                transaction = transaction.publish(message);
            }
            // What leads nowhere is dropped, or returned, as outside of transactions.
            let outcomes = match self.around.account.client.transact(transaction).await {
                Ok(_) => Vec::new(),
                Err(error @ Error::Unroutable(_)) => vec![Err(error)],
                Err(Error::NotAllStored { outcomes }) => {
                    outcomes.into_iter().map(|outcome| outcome.stored().map(drop)).collect()
                }
                Err(error) => return Err(error.into()),
            };
            for consumer in acked.into_iter().filter_map(|(held, _)| self.consumers.settled(held.consumer?)) {
                self.settling.close(consumer);
            }
            for (about, outcome) in published.into_iter().zip(outcomes) {
                self.conclude(about, outcome).await?;
            }
        }
        for (about, _) in stray {
            self.conclude(about, Err(Error::Unroutable(String::new()))).await?;
        }
        others.into_iter().for_each(|(held, verdict)| self.settle_held(vec![held], verdict));
        Ok(())
    }

    /// What was settled since is the client's again.
    pub(super) fn roll_back(&mut self) -> Result<(), Failure> {
        let Some(transaction) = self.transaction.replace(Transaction::default()) else { return Err(no_transaction()) };
        transaction.settled.into_iter().for_each(|(held, _)| self.unsettled.insert(held));
        Ok(())
    }

    pub(super) async fn set_prefetch(&mut self, bytes: u32, count: u16, global: bool) -> Result<(), Failure> {
        if bytes > 0 {
            return Err(Failure::new(Code::NotImplemented, format!("prefetch_size!=0 ({bytes})")));
        }
        if global {
            self.limit = limit(count);
            self.adjust().await;
        } else {
            self.prefetch = count;
        }
        Ok(())
    }

    pub(super) async fn consume(
        &mut self,
        queue: String,
        tag: String,
        no_ack: bool,
        exclusive: bool,
        priority: i32,
    ) -> Result<Reply, Failure> {
        let tag = if tag.is_empty() { format!("amq.ctag-{}", random_name()) } else { tag };
        if self.consumers.has(&tag) {
            return Err(Failure::new(Code::NotAllowed, format!("attempt to reuse consumer tag '{tag}'")));
        }
        let (queue, keeper_id) = if queue == REPLIES {
            (self.open_replies(&tag, no_ack).await?, None)
        } else {
            let queue = self.queue_to_take_from(queue).await?;
            if exclusive && queue.settings.as_ref().is_some_and(|settings| settings.single_active_consumer) {
                return Err(in_exclusive_use(&queue.name));
            }
            let keeper_id = self.around.exclusive.keeper_id(&queue).await;
            (queue.name, keeper_id)
        };
        let window = Window::new(limit(self.prefetch), self.limit);
        let options = ConsumeOptions::default()
            .credit(window.credit())
            // No more than it may ever want: a stream to the cluster has room for only so much.
            .credit_max(limit(self.prefetch))
            .session_timeout(SESSION_TIMEOUT)
            .kept_by(keeper_id)
            .memory(self.around.flow())
            .exclusive(exclusive)
            .priority(priority);
        let consumer = match self.around.account.client.consume(&queue, options).await {
            Ok(consumer) => consumer,
            Err(Error::FailedPrecondition(_)) => return Err(in_exclusive_use(&queue)),
            Err(error) => return Err(of_queue(&queue, error)),
        };
        self.consumers.add(tag.clone(), no_ack, window, consumer);
        Ok(Reply::Consuming { tag })
    }

    /// The queue of this name, unless it is another connection's. It is noted how it treats what comes back.
    async fn queue_to_take_from(&mut self, queue: String) -> Result<Queue, Failure> {
        let queue = self.accessible(self.ordinary_queue(queue)?).await?;
        match DelayedRetry::of(&queue) {
            Some(retry) => self.retries.insert(queue.name.clone(), retry),
            None => self.retries.remove(&queue.name),
        };
        Ok(queue)
    }

    /// Makes the queue that direct replies go to: any node, and any client, can send some there.
    async fn open_replies(&mut self, tag: &str, no_ack: bool) -> Result<String, Failure> {
        if !no_ack {
            return Err(Failure::new(Code::PreconditionFailed, "reply consumer cannot acknowledge"));
        }
        if self.replies.is_some() {
            return Err(Failure::new(Code::PreconditionFailed, "reply consumer already set"));
        }
        let queue = self.declare_replies().await?;
        self.replies = Some((tag.to_owned(), queue.clone()));
        Ok(queue)
    }

    pub(super) async fn get(&mut self, queue: String, no_ack: bool) -> Result<(), Failure> {
        self.finish_transfer().await?;
        let Queue { name: queue, counts, .. } = self.queue_to_take_from(queue).await?;
        let received = match self.around.account.client.receive(&queue, 1, Duration::ZERO).await {
            Err(Error::FailedPrecondition(reason)) => return Err(Failure::new(Code::ResourceLocked, reason)),
            received => received.map_err(|error| of_queue(&queue, error))?,
        };
        let Some(delivery) = received.into_iter().next() else {
            self.outbox.write(&Reply::GotNothing);
            return Ok(());
        };
        let messages = u32::try_from(counts.unwrap_or_default().ready.saturating_sub(1)).unwrap_or(u32::MAX);
        self.has_got |= !no_ack;
        self.send(delivery, Announcement::Get(messages), None, no_ack);
        Ok(())
    }
}

fn no_transaction() -> Failure {
    Failure::new(Code::PreconditionFailed, "channel is not transactional")
}

fn in_exclusive_use(queue: &str) -> Failure {
    Failure::new(Code::AccessRefused, format!("queue '{queue}' in vhost '/' in exclusive use"))
}
