//! The entry point, which holds the state that a node's push queues share.

use std::sync::Arc;

use dwell_client::Client;
use prometheus::Registry;
use tokio_util::sync::CancellationToken;

use crate::budget::Budget;
use crate::config::{Config, Endpoint};
use crate::connection::{HttpClient, Trust};
use crate::destination::Destination;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::signature::Signer;
use crate::worker::Worker;

/// The push service of a node. Clones share its limits and metrics.
#[derive(Debug, Clone)]
pub struct Pusher {
    trust: Arc<Trust>,
    budget: Budget,
    metrics: Metrics,
}

impl Pusher {
    /// Creates the service and registers its metrics.
    ///
    /// # Errors
    ///
    /// Fails if the allow list or the CA file is invalid, or if the metrics are already registered.
    pub fn new(config: Config, registry: &Registry) -> Result<Pusher, Error> {
        let (trust, budget) = (Arc::new(Trust::load(&config)?), Budget::new(&config));
        Ok(Pusher { trust, metrics: Metrics::register(registry, &budget)?, budget })
    }

    /// Checks a URL as far as possible without resolving its host. Each connection checks its address again.
    ///
    /// # Errors
    ///
    /// Returns [`Error::InvalidUrl`] or [`Error::NotAllowed`].
    pub fn check(&self, url: &str) -> Result<(), Error> {
        let host = Destination::parse(url)?.host;
        if self.trust.allow_list.could_allow(&host) { Ok(()) } else { Err(Error::NotAllowed(host)) }
    }

    /// Pushes the messages of `queue` until `stop` is cancelled. It then starts no more requests, and completes those
    /// in flight, unless the queue gets another URL. Dropping the future aborts them.
    ///
    /// # Errors
    ///
    /// Fails if [`Pusher::check`] does, so that a misconfigured node uses up no attempts, or if the consumer fails. A
    /// failed request is not an error: it is recorded on its message.
    pub async fn run(
        &self,
        client: Client,
        queue: String,
        endpoint: Endpoint,
        stop: CancellationToken,
    ) -> Result<(), Error> {
        self.check(&endpoint.url)?;
        let worker = Arc::new(Worker {
            http: HttpClient::new(Destination::parse(&endpoint.url)?, self.trust.clone(), endpoint.timeout),
            signer: Signer::new(&endpoint.keys),
            budget: self.budget.for_queue(client.namespace(), &queue),
            metrics: self.metrics.clone(),
            replaced: CancellationToken::new(),
            client,
            endpoint,
        });
        Ok(worker.run(queue, &stop).await?)
    }
}
