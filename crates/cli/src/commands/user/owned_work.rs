//! Lists the schedules and push queues that a user's removal suspends.

use std::fmt;
use std::time::Duration;

use dwell_client::{Client, DEFAULT_NAMESPACE, Error};
use futures::StreamExt as _;
use serde_json::{Value, json};

/// The number of namespaces that are listed at once.
const CONCURRENCY: usize = 16;
/// The time limit for one namespace, so that one without a leader does not hold back the result.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The schedules and push queues of one owner.
#[derive(Default)]
pub struct OwnedWork {
    /// The namespace, kind and name of each.
    items: Vec<(String, &'static str, String)>,
    /// The namespaces that could not be listed, each with the reason.
    unlisted: Vec<(String, String)>,
}

/// Returns the namespaces in which work can run for `user`.
pub async fn namespaces_of(client: &Client, user: &str) -> Result<Vec<String>, Error> {
    let found = client.list_users().await?.into_iter().find(|it| it.name == user);
    let others = found.into_iter().flat_map(|user| user.namespaces.into_keys());
    Ok(std::iter::once(DEFAULT_NAMESPACE.to_owned()).chain(others).collect())
}

impl OwnedWork {
    pub async fn list(client: &Client, owner: &str, namespaces: Vec<String>) -> OwnedWork {
        let listings = futures::stream::iter(namespaces).map(|namespace| async move {
            let listed = tokio::time::timeout(TIMEOUT, list_in(client.with_namespace(&namespace), owner)).await;
            (namespace, listed)
        });
        let mut listings = listings.buffered(CONCURRENCY);
        let mut work = OwnedWork::default();
        while let Some((namespace, listed)) = listings.next().await {
            match listed {
                Ok(Ok(items)) => {
                    work.items.extend(items.into_iter().map(|(kind, name)| (namespace.clone(), kind, name)));
                }
                Ok(Err(error)) => work.unlisted.push((namespace, error.to_string())),
                Err(_) => work.unlisted.push((namespace, "it did not answer in time".to_owned())),
            }
        }
        work
    }

    /// Adds the list to a command's JSON output.
    pub fn add_to(&self, value: &mut Value) {
        let items = self.items.iter();
        value["suspended"] = items
            .map(|(namespace, kind, name)| json!({ "namespace": namespace, "kind": kind, "name": name }))
            .collect();
        value["unlisted_namespaces"] = self.unlisted.iter().map(|(namespace, _)| namespace.as_str()).collect();
    }
}

/// Starts each line with a line break, so that the list can follow other text.
impl fmt::Display for OwnedWork {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (namespace, kind, name) in &self.items {
            write!(formatter, "\nsuspended {kind} `{name}` in namespace `{namespace}`")?;
        }
        for (namespace, reason) in &self.unlisted {
            write!(formatter, "\ncannot list what is suspended in namespace `{namespace}`: {reason}")?;
        }
        Ok(())
    }
}

async fn list_in(client: Client, owner: &str) -> Result<Vec<(&'static str, String)>, Error> {
    let schedules = client.list_schedules("").await?.into_iter().filter(|schedule| schedule.owner == owner);
    let queues = client.list_queues("").await?.into_iter().filter(|queue| queue.push_owner == owner);
    Ok(schedules.map(|it| ("schedule", it.name)).chain(queues.map(|it| ("push", it.name))).collect())
}
