//! Connects `dwell-push` to a node. Neither crate depends on the other.

use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, ClientOptions, PushFormat, PushSettings};
use dwell_push::{Endpoint, Format, INLINE_BYTES_MAX};
use dwell_server::{Config, MemoryBudget, PushError, PushTask, Pusher};
use futures::future::BoxFuture;
use prometheus::Registry;

/// Creates the pusher for `push_allow`, and registers its metrics.
pub fn open(config: &Config, registry: &Registry) -> anyhow::Result<Arc<dyn Pusher>> {
    let budget = MemoryBudget::new(config);
    let config = dwell_push::Config {
        allow: config.push_allow.clone(),
        ca_file: config.push_ca_file.clone(),
        first_connections_max: budget.push_first_connections_max(),
        further_connections_max: budget.push_further_connections_max(),
        memory_bytes_max: budget.push_message_bytes(),
    };
    Ok(Arc::new(HttpPusher(dwell_push::Pusher::new(config, registry)?)))
}

struct HttpPusher(dwell_push::Pusher);

impl Pusher for HttpPusher {
    fn check(&self, url: &str) -> Result<(), PushError> {
        Ok(self.0.check(url)?)
    }

    fn run(&self, task: PushTask) -> BoxFuture<'_, Result<(), PushError>> {
        let PushTask { broker, namespace, queue, settings, secrets, stop } = task;
        Box::pin(async move {
            let options = ClientOptions::default().namespace(namespace).message_bytes_max(INLINE_BYTES_MAX);
            let client = Client::with_broker(broker, options)?;
            Ok(self.0.run(client, queue, endpoint(settings, secrets), stop).await?)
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
