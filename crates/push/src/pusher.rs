//! The entry point, which holds the state that a node's push queues share.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use dwell_client::Client;
use prometheus::Registry;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::budget::Budget;
use crate::config::{Config, Endpoint};
use crate::connection::{HttpClient, Trust};
use crate::destination::Destination;
use crate::error::{Error, Failure};
use crate::metrics::Metrics;
use crate::signature::Signer;
use crate::throttle::Hold;
use crate::worker::Worker;

/// The time for which a check waits for DNS. Each connection checks its address anyway.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of DNS lookups for checks. Each needs a thread.
const CHECK_LOOKUPS_MAX: usize = 32;

/// The push service of a node. Clones share its limits and metrics.
#[derive(Debug, Clone)]
pub struct Pusher {
    trust: Arc<Trust>,
    budget: Budget,
    metrics: Metrics,
    lookups: Arc<Semaphore>,
}

impl Pusher {
    /// Creates the service and registers its metrics.
    ///
    /// # Errors
    ///
    /// Fails if the allow list, the proxy or the CA file is invalid, or if the metrics are already registered.
    pub fn new(config: Config, registry: &Registry) -> Result<Pusher, Error> {
        let trust = Arc::new(Trust::load(&config)?);
        let budget = Budget::new(&config);
        let lookups = Arc::new(Semaphore::new(CHECK_LOOKUPS_MAX));
        Ok(Pusher { trust, metrics: Metrics::register(registry, &budget)?, budget, lookups })
    }

    /// Checks the URL of a queue in `namespace`, and the addresses of its host if DNS answers promptly.
    ///
    /// # Errors
    ///
    /// Returns [`Error::InvalidUrl`], [`Error::NotAllowed`], [`Error::NoAllowedAddress`] or [`Error::Unresolved`].
    pub async fn check(&self, namespace: &str, url: &str) -> Result<(), Error> {
        let destination = Destination::parse(url)?;
        let dialer = self.trust.dialer(namespace, &destination)?;
        if destination.host.parse::<IpAddr>().is_ok() {
            return Ok(());
        }
        let has_only_ranges = dialer.allowance.has_only_ranges();
        let lookup = async {
            let permit = self.lookups.clone().acquire_owned().await.ok()?;
            // A lookup cannot be cancelled, so it keeps its permit after the timeout.
            let task = tokio::spawn(async move {
                let _permit = permit;
                dialer.routes().await
            });
            task.await.ok()?.err()
        };
        match timeout(CHECK_TIMEOUT, lookup).await.ok().flatten() {
            Some(Failure::NotAllowed(host)) => Err(Error::NoAllowedAddress(host)),
            Some(_) if has_only_ranges => Err(Error::Unresolved(destination.host)),
            _ => Ok(()),
        }
    }

    /// Pushes the messages of `queue` until `stop` is cancelled. It then starts no more requests, and completes those
    /// in flight, unless `replaced` signals that the queue has another URL. Dropping the future aborts them.
    ///
    /// No request starts during `hold`, which a 429 response extends. Give all runs for the same queue and URL the
    /// same one.
    ///
    /// # Errors
    ///
    /// Fails if the URL is not allowed, so that a misconfigured node uses up no attempts, or if the consumer fails. A
    /// failed request is not an error: it is recorded on its message.
    pub async fn run(
        &self,
        client: Client,
        queue: String,
        endpoint: Endpoint,
        hold: Hold,
        stop: CancellationToken,
        replaced: CancellationToken,
    ) -> Result<(), Error> {
        let worker = Arc::new(Worker {
            http: HttpClient::new(
                client.namespace(),
                Destination::parse(&endpoint.url)?,
                &self.trust,
                endpoint.timeout,
            )?,
            signer: Signer::new(&endpoint.keys),
            budget: self.budget.for_queue(client.namespace(), &queue),
            metrics: self.metrics.clone(),
            replaced,
            hold,
            client,
            endpoint,
        });
        Ok(worker.run(queue, &stop).await?)
    }
}
