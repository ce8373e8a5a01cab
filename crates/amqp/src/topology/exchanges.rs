//! Declares and deletes exchanges and bindings.

use dwell_client::{Binding, Client, Destination, Error, Exchange, ExchangeKind};

use super::queues::{DIRECT_REPLY_TO, RESERVED_PREFIX, queue_error, strip_newlines};
use super::state::Topology;
use crate::arguments::binding::{binding_signature, binding_with_arguments};
use crate::arguments::equivalence::{self, exchange_signature};
use crate::arguments::exchange::{ExchangeFlags, alternate_exchange, exchange_kind, exchange_settings, predeclared};
use crate::codec::Table;
use crate::error::{Code, Failure};
use crate::mutation::Operation;

impl Topology {
    /// Checks that an exchange exists.
    pub async fn declare_exchange_passive(&self, exchange: String) -> Result<(), Failure> {
        let exchange = strip_newlines(exchange);
        reject_default_exchange(&exchange)?;
        // Some clients, such as aio-pika, look up an exchange before they publish to it.
        if Operation::of_exchange(&exchange).is_some() {
            return Ok(());
        }
        self.require_exchange(&exchange).await
    }

    /// Creates an exchange of the type `kind`, or checks that an existing one is equivalent.
    pub async fn declare_exchange(
        &self,
        exchange: String,
        kind: &str,
        flags: ExchangeFlags,
        arguments: &Table,
    ) -> Result<(), Failure> {
        let exchange = strip_newlines(exchange);
        reject_default_exchange(&exchange)?;
        let settings = exchange_settings(&exchange, kind, flags, arguments)?;
        let signature = exchange_signature(kind, flags);
        if exchange.starts_with(RESERVED_PREFIX) {
            self.require_exchange(&exchange).await.map_err(|failure| match failure.code {
                Code::NotFound => {
                    Failure::access_refused(format!("exchange name '{exchange}' contains reserved prefix 'amq.*'"))
                }
                _ => failure,
            })?;
        }
        let client = &self.client;
        if predeclared(&exchange).is_some()
            && let Some(existing) = client.find_exchange(&exchange).await?
        {
            // The standard exchanges are stored without a signature, so the cluster does not compare their flags.
            let standard = ExchangeFlags { durable: true, auto_delete: false, internal: existing.internal };
            let existing = Exchange { declared_with: exchange_signature(kind, standard), ..existing };
            let kind = existing.kind();
            let alternate = &existing.alternate;
            if let Some(mismatch) = equivalence::exchange_mismatch(&existing, &signature, kind, alternate) {
                return Err(mismatch);
            }
        }
        if let Err(error) = client.declare_exchange(&exchange, settings.declared_with(&signature)).await {
            let kind = exchange_kind(kind, arguments)?;
            let alternate = alternate_exchange(&exchange, arguments)?;
            let existing =
                if matches!(error, Error::AlreadyExists(_)) { client.find_exchange(&exchange).await? } else { None };
            let difference =
                existing.and_then(|existing| equivalence::exchange_mismatch(&existing, &signature, kind, &alternate));
            return Err(difference.unwrap_or_else(|| error.into()));
        }
        Ok(())
    }

    /// Checks that an exchange exists, creating it if it is a standard `amq.*` exchange.
    ///
    /// # Errors
    ///
    /// Returns `NOT_FOUND` if the exchange does not exist.
    pub async fn require_exchange(&self, exchange: &str) -> Result<(), Failure> {
        let client = &self.client;
        if client.find_exchange(exchange).await?.is_none() {
            let Some(settings) = predeclared(exchange) else {
                return Err(Failure::about(Code::NotFound, &format!("no exchange '{exchange}'"), ""));
            };
            client.declare_exchange(exchange, settings).await?;
        }
        Ok(())
    }

    /// Returns true if the exchange is internal. Returns false if the lookup fails.
    pub async fn is_internal(&self, exchange: &str) -> bool {
        matches!(self.client.find_exchange(exchange).await, Ok(Some(found)) if found.internal)
    }

    /// Deletes an exchange if it exists.
    pub async fn delete_exchange(&self, exchange: &str, if_unused: bool) -> Result<(), Failure> {
        let exchange = strip_newlines(exchange.to_owned());
        let exchange = exchange.as_str();
        reject_default_exchange(exchange)?;
        if exchange.starts_with(RESERVED_PREFIX) {
            let reason = format!("exchange name '{exchange}' contains reserved prefix 'amq.*'");
            return Err(Failure::access_refused(reason));
        }
        match self.client.delete_exchange(exchange, if_unused).await {
            Ok(()) | Err(Error::NotFound(_)) => Ok(()),
            Err(Error::FailedPrecondition(_)) => {
                Err(Failure::about(Code::PreconditionFailed, &format!("exchange '{exchange}'"), " in use"))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that this connection may use a binding's destination, and returns the client that reaches it.
    async fn client_for(&self, binding: &Binding) -> Result<Client, Failure> {
        match &binding.destination {
            Destination::Queue(queue) if queue.starts_with(DIRECT_REPLY_TO) => {
                Err(Failure::about(Code::AccessRefused, &format!("operation not permitted on queue '{queue}'"), ""))
            }
            Destination::Queue(queue) => Ok(self.find_queue(queue).await?.1),
            Destination::ToExchange(_) => Ok(self.client.clone()),
        }
    }

    /// Adds a binding, whose identity includes its arguments.
    pub async fn bind(&self, binding: Binding, arguments: &Table) -> Result<(), Failure> {
        let client = self.client_for(&binding).await?;
        let plain = normalize(binding, arguments)?;
        self.require_exchange(&plain.exchange).await?;
        if let Destination::ToExchange(destination) = &plain.destination {
            self.require_exchange(destination).await?;
        }
        let binding = match binding_with_arguments(plain.clone(), plain.routing_key.clone(), arguments) {
            Ok(binding) => binding,
            // Only headers exchanges interpret the arguments.
            Err(invalid) => match self.client.find_exchange(&plain.exchange).await? {
                Some(source) if source.kind() == ExchangeKind::Headers => return Err(invalid),
                _ => plain,
            },
        };
        let destination = binding.destination.clone();
        match (client.bind(binding).await, destination) {
            (Ok(_), _) => Ok(()),
            (Err(error), Destination::Queue(queue)) => Err(queue_error(&queue, error)),
            (Err(error), Destination::ToExchange(_)) => Err(error.into()),
        }
    }

    /// Removes the binding with these arguments if it exists.
    pub async fn unbind(&self, binding: Binding, arguments: &Table) -> Result<(), Failure> {
        let client = self.client_for(&binding).await?;
        let plain = normalize(binding, arguments)?;
        let binding = binding_with_arguments(plain.clone(), plain.routing_key.clone(), arguments).unwrap_or(plain);
        match client.unbind(binding).await {
            Ok(_) | Err(Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Strips line breaks from a binding's exchange names, and adds the signature of its arguments. Fails if either end is
/// the default exchange.
fn normalize(binding: Binding, arguments: &Table) -> Result<Binding, Failure> {
    let checked = |exchange: String| {
        let exchange = strip_newlines(exchange);
        reject_default_exchange(&exchange).map(|()| exchange)
    };
    let exchange = checked(binding.exchange)?;
    let destination = match binding.destination {
        Destination::ToExchange(exchange) => Destination::ToExchange(checked(exchange)?),
        queue => queue,
    };
    Ok(Binding { exchange, destination, declared_with: binding_signature(arguments), ..binding })
}

fn reject_default_exchange(exchange: &str) -> Result<(), Failure> {
    match exchange {
        "" => Err(Failure::access_refused("operation not permitted on the default exchange")),
        _ => Ok(()),
    }
}
