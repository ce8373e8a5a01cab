//! Discovers pod addresses through the Kubernetes API. A DNS cache would hide a new pod until its entry expires.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures::TryStreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::{reflector, watcher};

use crate::api::{StatefulSetApi, ordinal_of};
use crate::topology::HostTemplate;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The lifetime of one watch request. It bounds the time for which a dead connection goes unnoticed.
const WATCH_TIMEOUT_SECONDS: u32 = 30;

/// Keeps the addresses of the pods current for all connections of this process. DNS is used while the API fails.
pub async fn discover_addresses(api: StatefulSetApi, hosts: HostTemplate) -> Infallible {
    loop {
        if let Err(error) = watch(&api, &hosts).await {
            tracing::warn!(%error, "cannot watch pods in the Kubernetes API; check the Role and the NetworkPolicy");
        }
        register([], &hosts);
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn watch(api: &StatefulSetApi, hosts: &HostTemplate) -> anyhow::Result<()> {
    let config = watcher::Config::default().labels_from(&api.state().await?.selector).timeout(WATCH_TIMEOUT_SECONDS);
    let (pods, writer) = reflector::store();
    let mut events = pin!(reflector(writer, watcher(api.pods(), config)));
    while events.try_next().await?.is_some() {
        register(pods.state().iter().map(AsRef::as_ref), hosts);
    }
    Ok(())
}

/// Makes the host names of `pods` resolve to their current addresses.
pub(crate) fn register<'a>(pods: impl IntoIterator<Item = &'a Pod>, hosts: &HostTemplate) {
    let entry = |pod: &Pod| Some((hosts.host(ordinal_of(pod)?), pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?));
    dwell_transport::set_discovered_addresses(pods.into_iter().filter_map(entry).collect());
}
