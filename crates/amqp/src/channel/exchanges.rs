//! What a channel does with exchanges and bindings.

use std::time::Duration;

use dwell_client::{Binding, Destination, Error};
use tokio::time::Instant;

use super::Channel;
use super::queues::{REPLIES, RESERVED, of_queue, tidy};
use crate::arguments::{ExchangeFlags, alternate_of, exchange_kind, exchange_settings, predeclared, with_arguments};
use crate::codec::Table;
use crate::equivalence::{self, exchange_words};
use crate::failure::{Code, Failure};

/// For how long an exchange is taken to be there that was: publishers may send many messages to one that leads nowhere.
const KNOWN_FOR: Duration = Duration::from_secs(1);

impl Channel {
    pub(super) async fn look_for_exchange(&mut self, exchange: String) -> Result<(), Failure> {
        let exchange = tidy(exchange);
        check_is_no_default(&exchange)?;
        self.exchanges.remove(&exchange);
        self.check_exchange(&exchange).await
    }

    pub(super) async fn declare_exchange(
        &mut self,
        exchange: String,
        kind: &str,
        flags: ExchangeFlags,
        arguments: &Table,
    ) -> Result<(), Failure> {
        let exchange = tidy(exchange);
        check_is_no_default(&exchange)?;
        let (settings, words) = (exchange_settings(&exchange, kind, flags, arguments)?, exchange_words(kind, flags));
        if exchange.starts_with(RESERVED) && self.check_exchange(&exchange).await.is_err() {
            let reason = format!("exchange name '{exchange}' contains reserved prefix 'amq.*'");
            return Err(Failure::new(Code::AccessRefused, reason));
        }
        let client = &self.around.account.client;
        if let Err(error) = client.declare_exchange(&exchange, settings.declared_with(&words)).await {
            let (kind, alternate) = (exchange_kind(kind, arguments)?, alternate_of(&exchange, arguments)?);
            let there =
                if matches!(error, Error::AlreadyExists(_)) { client.find_exchange(&exchange).await? } else { None };
            let difference = there.and_then(|there| equivalence::of_exchange(&there, &words, kind, &alternate));
            return Err(difference.unwrap_or_else(|| error.into()));
        }
        if !flags.auto_delete {
            self.exchanges.insert(exchange, Instant::now());
        }
        Ok(())
    }

    /// Errors: `NOT_FOUND`.
    pub(super) async fn check_exchange(&mut self, exchange: &str) -> Result<(), Failure> {
        let was_there = self.exchanges.get(exchange).is_some_and(|seen| seen.elapsed() < KNOWN_FOR);
        if exchange.is_empty() || was_there {
            return Ok(());
        }
        let client = &self.around.account.client;
        let found = client.find_exchange(exchange).await?;
        if found.is_none() {
            let Some(settings) = predeclared(exchange) else {
                self.exchanges.remove(exchange);
                return Err(Failure::new(Code::NotFound, format!("no exchange '{exchange}' in vhost '/'")));
            };
            client.declare_exchange(exchange, settings).await?;
        }
        if found.is_some_and(|found| found.auto_delete) {
            // It may be gone in a moment, by itself.
            return Ok(());
        }
        self.exchanges.insert(exchange.to_owned(), Instant::now());
        Ok(())
    }

    /// False if that is not found out.
    pub(super) async fn is_internal(&mut self, exchange: &str) -> bool {
        matches!(self.around.account.client.find_exchange(exchange).await, Ok(Some(found)) if found.internal)
    }

    pub(super) async fn delete_exchange(&mut self, exchange: &str, if_unused: bool) -> Result<(), Failure> {
        check_is_no_default(exchange)?;
        if exchange.starts_with(RESERVED) {
            let reason = format!("exchange name '{exchange}' contains reserved prefix 'amq.*'");
            return Err(Failure::new(Code::AccessRefused, reason));
        }
        self.exchanges.remove(exchange);
        match self.around.account.client.delete_exchange(exchange, if_unused).await {
            Ok(()) | Err(Error::NotFound(_)) => Ok(()),
            Err(Error::FailedPrecondition(_)) => {
                Err(Failure::new(Code::PreconditionFailed, format!("exchange '{exchange}' in vhost '/' in use")))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// What leads from an exchange to a queue. Without both names, the queue that was declared last is bound by its own name.
    pub(super) async fn queue_binding(
        &mut self,
        queue: String,
        exchange: String,
        routing_key: String,
        arguments: &Table,
    ) -> Result<Binding, Failure> {
        let is_bound_by_itself = queue.is_empty() && routing_key.is_empty();
        let queue = self.named_queue(queue)?;
        if queue.starts_with(REPLIES) {
            return Err(Failure::new(
                Code::AccessRefused,
                format!("operation not permitted on queue '{queue}' in vhost '/'"),
            ));
        }
        self.look_if_there(&queue).await?;
        let routing_key = if is_bound_by_itself { queue.clone() } else { routing_key };
        with_arguments(Binding::to_queue(exchange, queue), routing_key, arguments)
    }

    pub(super) async fn bind(&mut self, binding: Binding) -> Result<(), Failure> {
        check_is_no_default(&binding.exchange)?;
        self.check_exchange(&binding.exchange).await?;
        let destination = binding.destination.clone();
        match (self.around.account.client.bind(binding).await, destination) {
            (Ok(_), _) => Ok(()),
            (Err(error), Destination::Queue(queue)) => Err(of_queue(&queue, error)),
            (Err(error), Destination::Exchange(_)) => Err(error.into()),
        }
    }

    pub(super) async fn unbind(&mut self, binding: Binding) -> Result<(), Failure> {
        check_is_no_default(&binding.exchange)?;
        // It may have been bound when headers had no types, too.
        let untyped = Binding { header_types: Default::default(), ..binding.clone() };
        for binding in (untyped != binding).then_some(untyped).into_iter().chain([binding]) {
            match self.around.account.client.unbind(binding).await {
                Ok(_) | Err(Error::NotFound(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

fn check_is_no_default(exchange: &str) -> Result<(), Failure> {
    match exchange {
        "" => Err(Failure::new(Code::AccessRefused, "operation not permitted on the default exchange")),
        _ => Ok(()),
    }
}
