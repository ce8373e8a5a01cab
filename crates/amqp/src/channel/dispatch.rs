//! Dispatches AMQP methods to their handlers.

use dwell_client::Binding;

use super::names::saturated;
use super::state::{Channel, CloseReason};
use crate::arguments::consumer::consumer_arguments;
use crate::arguments::delayed_retry::RequeueCause;
use crate::arguments::exchange::ExchangeFlags;
use crate::arguments::queue::QueueFlags;
use crate::codec::{Method, Reply};
use crate::connection::Command;
use crate::delivery::settlements::Settlement;
use crate::error::{Code, Failure};
use crate::mutation::Operation;

impl Channel {
    pub(super) async fn execute(&mut self, command: Command) -> Result<(), CloseReason> {
        let id = command.id;
        if !matches!(command.method, Method::Reject { requeue: true, .. } | Method::Cancel { .. }) {
            self.report_final_rejects();
        }
        let is_mutation =
            matches!(&command.method, Method::Publish { exchange, .. } if Operation::of_exchange(exchange).is_some());
        if is_mutation || command.method.is_barrier() {
            Box::pin(self.wait_for_pending()).await?;
        } else if matches!(command.method, Method::Qos { .. } | Method::Flow { .. } | Method::RequestAccess) {
            // Clients take any reply as proof that their earlier publishes did not close the channel.
            Box::pin(self.wait_for_publishes()).await?;
        }
        let done = match command.method {
            Method::Publish { immediate: true, .. } => Err(Failure::new(Code::NotImplemented, "immediate=true")),
            Method::Publish { exchange, routing_key, mandatory, .. } => {
                let Some(content) = command.content else { return Ok(()) };
                self.publish(exchange, routing_key, mandatory, *content).await
            }
            Method::Ack { tag, multiple } => self.settle(tag, multiple, Settlement::Ack).await,
            method => Box::pin(self.dispatch(method))
                .await
                .map(|reply| reply.iter().for_each(|reply| self.outbox.write(reply))),
        };
        done.map_err(|failure| CloseReason::Failed(failure.caused_by(id)))
    }

    /// Waits until the cluster has applied this channel's earlier publishes, acks, nacks and rejects.
    pub(super) async fn wait_for_pending(&mut self) -> Result<(), CloseReason> {
        self.wait_for_publishes().await?;
        self.settlements.finish().await;
        Ok(())
    }

    async fn wait_for_publishes(&mut self) -> Result<(), CloseReason> {
        while let Some((info, outcome)) = self.settlements.drive_while(self.publications.next()).await {
            self.handle_confirms(info, outcome).await?;
        }
        Ok(())
    }

    /// Executes a method and returns its reply, if it has one.
    async fn dispatch(&mut self, method: Method) -> Result<Option<Reply>, Failure> {
        let answered = |no_wait: bool, reply: Reply| (!no_wait).then_some(reply);
        Ok(match method {
            Method::Flow { active: true } => Some(Reply::FlowSet { active: true }),
            Method::Flow { active: false } => return Err(Failure::new(Code::NotImplemented, "active=false")),
            Method::RequestAccess => Some(Reply::AccessGranted),
            Method::DeclareExchange { exchange, passive: true, no_wait, .. } => {
                self.context.topology.declare_exchange_passive(exchange).await?;
                answered(no_wait, Reply::ExchangeDeclared)
            }
            Method::DeclareExchange { exchange, kind, durable, auto_delete, internal, no_wait, arguments, .. } => {
                let flags = ExchangeFlags { durable, auto_delete, internal };
                self.context.topology.declare_exchange(exchange, &kind, flags, &arguments).await?;
                answered(no_wait, Reply::ExchangeDeclared)
            }
            Method::DeleteExchange { exchange, if_unused, no_wait } => {
                self.exchanges.remove(&exchange);
                self.context.topology.delete_exchange(&exchange, if_unused).await?;
                answered(no_wait, Reply::ExchangeDeleted)
            }
            Method::BindExchange { destination, source, routing_key, no_wait, arguments } => {
                self.context
                    .topology
                    .bind(Binding::to_exchange(source, destination).routing_key(routing_key), &arguments)
                    .await?;
                answered(no_wait, Reply::ExchangeBound)
            }
            Method::UnbindExchange { destination, source, routing_key, no_wait, arguments } => {
                self.context
                    .topology
                    .unbind(Binding::to_exchange(source, destination).routing_key(routing_key), &arguments)
                    .await?;
                answered(no_wait, Reply::ExchangeUnbound)
            }
            Method::DeclareQueue { queue, passive: true, no_wait, .. } => {
                let queue = self.context.topology.declare_queue_passive(self.resolve_queue_name(queue)?).await?;
                answered(no_wait, self.declared(queue))
            }
            Method::DeclareQueue { queue, durable, exclusive, auto_delete, no_wait, arguments, .. } => {
                let flags = QueueFlags { durable, exclusive, auto_delete };
                let declared = self.context.topology.declare_queue(queue, flags, &arguments).await?;
                answered(no_wait, self.declared(declared.queue))
            }
            Method::BindQueue { queue, exchange, routing_key, no_wait, arguments } => {
                let binding = self.queue_binding(queue, exchange, routing_key)?;
                self.context.topology.bind(binding, &arguments).await?;
                answered(no_wait, Reply::QueueBound)
            }
            Method::UnbindQueue { queue, exchange, routing_key, arguments } => {
                let binding = self.queue_binding(queue, exchange, routing_key)?;
                self.context.topology.unbind(binding, &arguments).await?;
                Some(Reply::QueueUnbound)
            }
            Method::PurgeQueue { queue, no_wait } => {
                let purged = self.context.topology.purge(self.resolve_queue_name(queue)?).await?;
                answered(no_wait, Reply::QueuePurged { messages: saturated(purged) })
            }
            Method::DeleteQueue { queue, if_unused, if_empty, no_wait } => {
                let deleted =
                    self.context.topology.delete_queue(self.resolve_queue_name(queue)?, if_unused, if_empty).await?;
                answered(no_wait, Reply::QueueDeleted { messages: saturated(deleted) })
            }
            Method::Qos { prefetch_bytes, prefetch_count, global } => {
                self.set_prefetch(prefetch_bytes, prefetch_count, global).await?;
                Some(Reply::QosSet)
            }
            Method::Consume { queue, tag, no_ack, exclusive, no_wait, arguments } => {
                let arguments = consumer_arguments(&arguments)?;
                answered(no_wait, self.consume(queue, tag, no_ack, exclusive, arguments).await?)
            }
            Method::Cancel { tag, no_wait } => {
                self.cancel(&tag).await?;
                self.replies.take_if(|(consumer, _)| *consumer == tag);
                answered(no_wait, Reply::Cancelled { tag })
            }
            Method::Get { queue, no_ack } => {
                self.get(queue, no_ack).await?;
                None
            }
            Method::Reject { tag, requeue } => {
                let settlement = if requeue { Settlement::Retry(RequeueCause::Reject) } else { Settlement::Reject };
                self.settle(tag, false, settlement).await.map(|()| None)?
            }
            Method::Nack { tag, multiple, requeue } => {
                let settlement = if requeue { Settlement::Retry(RequeueCause::Nack) } else { Settlement::Reject };
                self.settle(tag, multiple, settlement).await.map(|()| None)?
            }
            Method::Recover { requeue: false, .. } => return Err(Failure::new(Code::NotImplemented, "requeue=false")),
            Method::Recover { answered, .. } => {
                self.recover().await?;
                answered.then_some(Reply::Recovered)
            }
            Method::SelectConfirms { no_wait } => {
                if self.transaction.is_some() {
                    return Err(Failure::precondition("cannot switch from tx to confirm mode"));
                }
                self.confirms.get_or_insert_default();
                answered(no_wait, Reply::ConfirmsSelected)
            }
            Method::SelectTransactions => {
                if self.confirms.is_some() {
                    return Err(Failure::precondition("cannot switch from confirm to tx mode"));
                }
                self.transaction.get_or_insert_default();
                Some(Reply::TransactionsSelected)
            }
            Method::Commit => {
                self.commit().await?;
                Some(Reply::Committed)
            }
            Method::RollBack => {
                self.roll_back()?;
                Some(Reply::RolledBack)
            }
            Method::FlowOk | Method::CancelOk => None,
            _ => return Err(Failure::new(Code::CommandInvalid, "this method is not valid on an open channel")),
        })
    }
}
