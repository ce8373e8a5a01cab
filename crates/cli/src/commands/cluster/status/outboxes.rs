//! Describes the outboxes whose relays are absent or have reported a problem.

use std::time::Duration;

use dwell_client::{Client, Error, Outbox};
use futures::{StreamExt as _, stream};

/// The number of namespaces that are read at a time.
const CONCURRENCY: usize = 16;
/// The time after which a read is given up.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a line for each unhealthy outbox in `namespaces` that the user may see.
pub async fn details(client: &Client, namespaces: &[String]) -> Vec<String> {
    let mut reads = Vec::new();
    for namespace in namespaces {
        reads.push(warnings_in(client.with_namespace(namespace.clone())));
    }
    stream::iter(reads).buffered(CONCURRENCY).concat().await
}

async fn warnings_in(client: Client) -> Vec<String> {
    let namespace = client.namespace();
    let outboxes = match read(client.list_outboxes()).await {
        Ok(outboxes) => outboxes,
        Err(error) => return vec![format!("cannot check the outboxes of namespace `{namespace}`: {error}")],
    };
    let unhealthy = outboxes.iter().filter(|outbox| !outbox.warning.is_empty());
    let describe = |outbox: &Outbox| {
        let user = if outbox.user.is_empty() { String::new() } else { format!(" of user `{}`", outbox.user) };
        format!("outbox `{}`{user} in namespace `{namespace}`: {}", outbox.name, outbox.warning)
    };
    unhealthy.map(describe).collect()
}

/// Waits for a list, which is empty if the user may not see it.
async fn read<T>(list: impl Future<Output = Result<Vec<T>, Error>>) -> anyhow::Result<Vec<T>> {
    match tokio::time::timeout(TIMEOUT, list).await {
        Ok(Err(Error::PermissionDenied(_))) => Ok(Vec::new()),
        Ok(result) => Ok(result?),
        Err(_) => anyhow::bail!("no response within {} seconds", TIMEOUT.as_secs()),
    }
}
