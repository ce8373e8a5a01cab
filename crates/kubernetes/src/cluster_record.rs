//! The record, outside the volumes, that a release has bootstrapped its cluster.
//!
//! The chart creates an empty ConfigMap, and the pods add a key to it before the first node starts. The rendered
//! objects are thus the same for an install and an upgrade, and the record lasts as long as the release.
//! The other keys hold the generations of the volumes (see `rollback`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::api::{StatefulSetApi, stateful_set_of};

const KEY: &str = "bootstrapped";
/// The interval at which a running pod writes the record again, in case the ConfigMap was replaced.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// The reason why the record does not let a pod proceed.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The release has had a cluster. Holds the ConfigMap's name and the operator's options.
    #[error(
        "refusing to bootstrap a new cluster: ConfigMap {0} shows that this release had one, but no bootstrap pod has \
         data. {1}, run `kubectl patch configmap {0} --type merge --patch '{{\"data\":null}}'`. See \
         docs/operations/kubernetes.md"
    )]
    Bootstrapped(String, &'static str),
    /// The ConfigMap is missing or cannot be accessed.
    #[error("cannot use ConfigMap {0}; check that it exists, and check the Role and the NetworkPolicy: {1}")]
    Api(String, Box<kube::Error>),
    /// The pod has no service account token.
    #[error("cannot tell whether a cluster existed without the Kubernetes API; mount a token, or pass --ephemeral")]
    NoApi,
}

/// A pod's access to the record.
pub struct ClusterRecord {
    api: Option<StatefulSetApi>,
    pod_name: String,
    has_reported: AtomicBool,
}

impl ClusterRecord {
    pub fn new(api: Option<StatefulSetApi>, pod_name: String) -> ClusterRecord {
        ClusterRecord { api, pod_name, has_reported: AtomicBool::new(false) }
    }

    /// Checks that the release has never had a cluster. The first refusal is also logged and reported as an event.
    /// `is_restore` tells whether the new cluster would start from a backup.
    pub async fn check_unused(&self, is_restore: bool) -> Result<(), RecordError> {
        if self.get(KEY).await?.is_none() {
            return Ok(());
        }
        let remedy = match is_restore {
            true => "Bring back the original volumes. To start the configured restore instead",
            false => "Bring back the original volumes, or restore a backup. To create an empty cluster instead",
        };
        let refusal = RecordError::Bootstrapped(self.name(), remedy);
        if !self.has_reported.swap(true, Ordering::Relaxed) {
            tracing::error!("{refusal}");
            self.report("DataMissing", &refusal.to_string()).await;
        }
        Err(refusal)
    }

    /// Records that the release has a cluster.
    pub async fn write(&self) -> Result<(), RecordError> {
        self.set(KEY, "true").await
    }

    /// Keeps the record written. Never completes.
    pub async fn keep_written(self: Arc<Self>) {
        loop {
            if let Err(error) = self.write().await {
                tracing::warn!(%error, "failed to record that the cluster exists");
            }
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    pub async fn get(&self, key: &str) -> Result<Option<String>, RecordError> {
        let (api, name) = self.locate()?;
        let record = api.config_maps().get(&name).await.map_err(|error| RecordError::Api(name, error.into()))?;
        Ok(record.data.and_then(|mut data| data.remove(key)))
    }

    pub async fn set(&self, key: &str, value: &str) -> Result<(), RecordError> {
        let (api, name) = self.locate()?;
        let options = PatchParams { field_manager: Some("dwell".to_owned()), ..PatchParams::default() };
        let patched = api.config_maps().patch(&name, &options, &Patch::Merge(json!({ "data": { key: value } }))).await;
        patched.map(drop).map_err(|error| RecordError::Api(name, error.into()))
    }

    /// Reports an event that explains why the pod does not run.
    pub async fn report(&self, reason: &str, message: &str) {
        let Some(api) = &self.api else { return };
        let event = async { api.warn(&api.pods().get(&self.pod_name).await?, reason, message).await };
        if let Err(error) = event.await {
            tracing::warn!(%error, "failed to report an event");
        }
    }

    pub fn pod_name(&self) -> &str {
        &self.pod_name
    }

    /// Returns the name of the ConfigMap.
    pub fn name(&self) -> String {
        format!("{}-cluster", stateful_set_of(&self.pod_name))
    }

    fn locate(&self) -> Result<(&StatefulSetApi, String), RecordError> {
        Ok((self.api.as_ref().ok_or(RecordError::NoApi)?, self.name()))
    }
}
