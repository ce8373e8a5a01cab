//! Reads this pod's StatefulSet and its pods from the Kubernetes API.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Event, EventSource, Namespace, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, ObjectMeta, PostParams};
use kube::core::Selector;
use kube::{Api, Resource as _, ResourceExt as _};

use crate::token::{GRACE_PERIOD_TOKEN, longest_lived};
use crate::topology::Topology;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A Kubernetes client for the StatefulSet that owns this pod.
#[derive(Clone)]
pub struct StatefulSetApi {
    client: kube::Client,
    name: String,
}

/// The state of a StatefulSet at one point in time.
pub(crate) struct StatefulSetState {
    /// The desired number of pods. It is 0 while the StatefulSet or its namespace is being deleted.
    pub replicas: u32,
    pub selector: Selector,
    pub pods: Vec<Pod>,
}

impl StatefulSetApi {
    /// Creates a client with the pod's service account. Fails if no service account token is mounted.
    pub fn in_cluster(pod_name: &str) -> anyhow::Result<StatefulSetApi> {
        let mut config = kube::Config::incluster()?;
        let tokens = std::iter::once(GRACE_PERIOD_TOKEN.to_owned()).chain(config.auth_info.token_file);
        config.auth_info.token_file = longest_lived(tokens);
        Ok(StatefulSetApi::new(config.try_into()?, pod_name))
    }

    pub(crate) fn new(client: kube::Client, pod_name: &str) -> StatefulSetApi {
        StatefulSetApi { client, name: stateful_set_of(pod_name).to_owned() }
    }

    pub(crate) fn config_maps(&self) -> Api<ConfigMap> {
        Api::default_namespaced(self.client.clone())
    }

    pub(crate) fn pods(&self) -> Api<Pod> {
        Api::default_namespaced(self.client.clone())
    }

    pub(crate) async fn state(&self) -> kube::Result<StatefulSetState> {
        let StatefulSet { metadata, spec, .. } = Api::default_namespaced(self.client.clone()).get(&self.name).await?;
        let spec = spec.unwrap_or_default();
        // Kubernetes deletes the other objects in a namespace only after its pods are gone.
        let namespace = Api::<Namespace>::all(self.client.clone()).get(self.client.default_namespace()).await?;
        let is_deleted = metadata.deletion_timestamp.or(namespace.metadata.deletion_timestamp).is_some();
        let replicas = spec.replicas.filter(|_| !is_deleted).map_or(0, i32::unsigned_abs);
        let selector = spec.selector.match_labels.into_iter().flatten().collect();
        let pods = self.pods().list(&ListParams::default().labels_from(&selector)).await?.items;
        Ok(StatefulSetState { replicas, selector, pods })
    }

    /// Waits until a scale-down excludes the pod `ordinal`.
    pub async fn scaled_below(&self, ordinal: u32) {
        while !self.state().await.is_ok_and(|state| state.replicas <= ordinal && state.is_terminating(ordinal)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Records a warning that `kubectl describe pod` shows.
    pub(crate) async fn warn(&self, pod: &Pod, reason: &str, message: &str) -> kube::Result<()> {
        let now = Some(Time(Timestamp::now()));
        let event = Event {
            metadata: ObjectMeta { generate_name: Some(format!("{}-", pod.name_any())), ..ObjectMeta::default() },
            involved_object: pod.object_ref(&()),
            type_: Some("Warning".to_owned()),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            source: Some(EventSource { component: Some("dwell".to_owned()), host: None }),
            first_timestamp: now.clone(),
            last_timestamp: now,
            ..Event::default()
        };
        Api::<Event>::default_namespaced(self.client.clone()).create(&PostParams::default(), &event).await.map(drop)
    }
}

impl StatefulSetState {
    fn is_terminating(&self, ordinal: u32) -> bool {
        self.pod(ordinal).is_some_and(|pod| pod.metadata.deletion_timestamp.is_some())
    }

    pub fn pod(&self, ordinal: u32) -> Option<&Pod> {
        self.pods.iter().find(|pod| ordinal_of(pod) == Some(ordinal))
    }
}

/// Returns the name of the StatefulSet that owns a pod.
pub(crate) fn stateful_set_of(pod_name: &str) -> &str {
    pod_name.rsplit_once('-').map_or(pod_name, |(name, _ordinal)| name)
}

pub(crate) fn ordinal_of(pod: &Pod) -> Option<u32> {
    Topology::parse_ordinal(&pod.name_any()).ok()
}
