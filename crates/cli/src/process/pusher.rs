//! Connects `dwell-push` to a node. Neither crate depends on the other.

use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, ClientOptions, PushFormat, PushSettings};
use dwell_push::{Endpoint, Format, Hold, INLINE_BYTES_MAX};
use dwell_server::{Config, MemoryBudget, PushError, PushTask, Pusher, UrlProblem};
use futures::future::BoxFuture;
use prometheus::Registry;

/// Creates the pusher for `push_allow`, and registers its metrics.
pub fn open(config: &Config, registry: &Registry) -> anyhow::Result<Arc<dyn Pusher>> {
    let budget = MemoryBudget::new(config);
    let config = dwell_push::Config {
        allow: config.push_allow.clone(),
        ca_file: config.push_ca_file.clone(),
        proxy: config.push_proxy.clone(),
        proxy_credentials_file: config.push_proxy_credentials_file.clone(),
        first_connections_max: budget.push_first_connections_max(),
        further_connections_max: budget.push_further_connections_max(),
        memory_bytes_max: budget.push_message_bytes(),
    };
    Ok(Arc::new(HttpPusher(dwell_push::Pusher::new(config, registry)?)))
}

struct HttpPusher(dwell_push::Pusher);

impl Pusher for HttpPusher {
    fn check<'a>(&'a self, namespace: &'a str, url: &'a str) -> BoxFuture<'a, Result<(), UrlProblem>> {
        Box::pin(async move {
            self.0.check(namespace, url).await.map_err(|error| match error {
                dwell_push::Error::Unresolved(_) => UrlProblem::Unresolved(error.into()),
                _ => UrlProblem::Refused(error.into()),
            })
        })
    }

    fn run(&self, task: PushTask) -> BoxFuture<'_, Result<(), PushError>> {
        let PushTask { broker, namespace, queue, settings, secrets, held_until_ms, now_ms, stop, replaced } = task;
        Box::pin(async move {
            let options = ClientOptions::default().namespace(namespace).message_bytes_max(INLINE_BYTES_MAX);
            let client = Client::with_broker(broker, options)?;
            let hold = Hold { until_ms: held_until_ms, now_ms };
            Ok(self.0.run(client, queue, endpoint(settings, secrets), hold, stop, replaced).await?)
        })
    }
}

fn endpoint(settings: PushSettings, keys: Vec<Vec<u8>>) -> Endpoint {
    let format = match settings.format() {
        PushFormat::Raw => Format::Raw,
        PushFormat::Unspecified | PushFormat::Envelope => Format::Envelope,
    };
    Endpoint {
        url: settings.url,
        concurrency: settings.concurrency,
        timeout: Duration::from_millis(settings.timeout_ms.unsigned_abs()),
        format,
        keys,
        headers: settings.headers,
        message_headers: settings.message_headers,
        retry_after_max: Duration::from_millis(settings.retry_after_max_ms.unsigned_abs()),
    }
}
