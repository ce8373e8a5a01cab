//! Stops a pod whose volume was rolled back, because its node has forgotten votes and acknowledged entries.
//!
//! A pod advances its volume's [`Generation`] before its node starts, periodically, and after the node stops. It
//! copies each value to the [`ClusterRecord`].
//!
//! # Correctness
//!
//! A value is synced before it is recorded, so only an older copy of the volume can be behind the record. Nothing else
//! is evidence. A new volume, even one filled from a backup, has a new ID and thus its own key. A record that is
//! missing, outdated or unreachable stops no node.
//!
//! A copy goes unnoticed if the record has no later generation. If the record is unreachable, the node runs until the
//! comparison succeeds. The generation does not advance before then, so an old copy cannot catch up with the record.
//!
//! Withholding the vote meanwhile is no remedy. Such a copy looks exactly like an intact volume after a crash, and only
//! an absent peer may know better. Every restarted node would have to wait for a leader or for all its peers, so an
//! intact majority could not elect a leader. Raft assumes that synced writes persist for this reason.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use dwell_storage::data_directory::replicas::ReplicaDirectories;
use dwell_storage::data_directory::{DataDirectory, Generation};
use tokio::time::{sleep, timeout};

use crate::cluster_record::ClusterRecord;

/// The interval between generations. A snapshot that is taken this shortly before a crash may go unnoticed.
const INTERVAL: Duration = Duration::from_secs(10);
/// The longest time for which one use of the record delays the node's start or the pod's exit.
const API_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The error for a volume that is older than its record.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data volume was rolled back: it has generation {found}, but this pod has reached generation {recorded}. \
     If the other pods serve every namespace, delete this pod and its claim, and it rejoins. Otherwise, keep the \
     claim, which may hold the only copy. If neither a volume nor the archive has newer data, accept the loss with \
     `kubectl patch configmap {config_map} --type merge --patch '{{\"data\":{{\"{key}\":null}}}}'`. See \
     docs/operations/recovery.md"
)]
struct RolledBack {
    found: u64,
    recorded: u64,
    config_map: String,
    key: String,
}

/// The comparison of a pod's volume with its record.
pub struct RollbackGuard {
    record: Arc<ClusterRecord>,
    generation: Arc<Generation>,
    replicas: ReplicaDirectories,
    key: String,
    is_verified: bool,
}

impl RollbackGuard {
    /// Checks the volume before its node starts. Returns `None` if the generation cannot be stored.
    pub async fn start(record: Arc<ClusterRecord>, data_directory: &Path) -> anyhow::Result<Option<RollbackGuard>> {
        let generation = match Generation::open(data_directory, rand::random()) {
            Ok(generation) => Arc::new(generation),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                bail!("another process is using {}; stop it first", data_directory.display())
            }
            Err(error) => {
                tracing::warn!(%error, "failed to open the volume's generation; a rollback may go unnoticed");
                return Ok(None);
            }
        };
        // With the pod's name in the key, a clone of the volume in another pod cannot make the original look old.
        let key = format!("{}.{:016x}", record.pod_name(), generation.id());
        let replicas = DataDirectory::new(data_directory).replicas();
        let mut guard = RollbackGuard { record, generation, replicas, key, is_verified: false };
        guard.refresh().await?;
        Ok(Some(guard))
    }

    /// Runs `node` until it stops, or the volume turns out to have been rolled back.
    pub async fn run(mut self, node: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        let outcome = tokio::select! {
            outcome = node => outcome,
            refusal = self.keep_fresh() => Err(refusal.into()),
        };
        self.advance().await;
        outcome
    }

    async fn keep_fresh(&mut self) -> RolledBack {
        loop {
            sleep(INTERVAL).await;
            if let Err(refusal) = self.refresh().await {
                return refusal;
            }
        }
    }

    async fn refresh(&mut self) -> Result<(), RolledBack> {
        if !self.is_verified {
            let Ok(recorded) = timeout(API_TIMEOUT, self.recorded()).await else {
                tracing::warn!("cannot read the cluster's ConfigMap; the volume is not yet checked for a rollback");
                return Ok(());
            };
            let found = self.generation.initial();
            if found < recorded {
                if let Err(error) = self.replicas.mark_rolled_back() {
                    tracing::error!(%error, "failed to mark the volume; accepting the loss will not pause its namespaces");
                }
                let refusal = RolledBack { found, recorded, config_map: self.record.name(), key: self.key.clone() };
                // The pod's log has the refusal too.
                let _ = timeout(API_TIMEOUT, self.record.report("DataRolledBack", &refusal.to_string())).await;
                return Err(refusal);
            }
            self.is_verified = true;
        }
        self.advance().await;
        Ok(())
    }

    /// Returns the recorded generation, or 0 if there is none. Retries, because a new pod's network may not be ready.
    async fn recorded(&self) -> u64 {
        loop {
            match self.record.get(&self.key).await {
                Ok(value) => return value.and_then(|value| value.parse().ok()).unwrap_or(0),
                Err(error) => tracing::debug!(%error, "failed to read the volume's recorded generation"),
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn advance(&self) {
        if !self.is_verified {
            return;
        }
        let generation = self.generation.clone();
        let advance = async {
            let value = tokio::task::spawn_blocking(move || generation.advance()).await??;
            anyhow::Ok(self.record.set(&self.key, &value.to_string()).await?)
        };
        if let Err(error) = timeout(API_TIMEOUT, advance).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            tracing::warn!(%error, "failed to record the volume's generation; a rollback may go unnoticed");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use axum::http::StatusCode;
    use axum::routing::any;
    use serde_json::{Map, Value, json};
    use tempfile::{TempDir, tempdir};

    use super::*;
    use crate::api::StatefulSetApi;

    /// The data of the ConfigMap, or `None` while the API server is down.
    type Data = Arc<Mutex<Option<Map<String, Value>>>>;

    fn empty_record() -> Data {
        Arc::new(Mutex::new(Some(Map::new())))
    }

    fn respond(data: &Data, patch: &str) -> Result<String, StatusCode> {
        let mut data = data.lock().unwrap();
        let data = data.as_mut().ok_or(StatusCode::INTERNAL_SERVER_ERROR)?;
        if let Ok(patch) = serde_json::from_str::<Value>(patch) {
            data.extend(patch["data"].as_object().unwrap().clone());
        }
        Ok(json!({ "metadata": {}, "data": data }).to_string())
    }

    async fn start(data: &Data, volume: &TempDir) -> anyhow::Result<RollbackGuard> {
        let data = data.clone();
        let methods = any(move |patch: String| std::future::ready(respond(&data, &patch)));
        let server = axum::Router::new().route("/api/v1/namespaces/n/configmaps/dwell-cluster", methods);
        let api = StatefulSetApi::new(kube::Client::new(server, "n"), "dwell-0");
        let record = Arc::new(ClusterRecord::new(Some(api), "dwell-0".into()));
        RollbackGuard::start(record, volume.path()).await.map(Option::unwrap)
    }

    async fn is_refused(data: &Data, volume: &TempDir) -> bool {
        start(data, volume).await.map_err(|error| error.downcast::<RolledBack>().unwrap()).is_err()
    }

    fn snapshot(volume: &TempDir) -> TempDir {
        let copy = tempdir().unwrap();
        std::fs::copy(volume.path().join("GENERATION"), copy.path().join("GENERATION")).unwrap();
        copy
    }

    async fn node(intervals: u32) -> anyhow::Result<()> {
        sleep(INTERVAL * intervals + INTERVAL / 2).await;
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_is_refused_after_a_stop_a_start_or_an_interval() {
        let data = empty_record();
        let volume = tempdir().unwrap();
        let guard = start(&data, &volume).await.unwrap();
        let before_stop = snapshot(&volume);
        guard.run(node(0)).await.unwrap();
        assert!(is_refused(&data, &before_stop).await);

        let before_start = snapshot(&volume);
        let guard = start(&data, &volume).await.unwrap();
        assert!(is_refused(&data, &before_start).await);

        let before_crash = snapshot(&volume);
        timeout(INTERVAL * 3 / 2, guard.run(std::future::pending())).await.unwrap_err();
        assert!(is_refused(&data, &before_crash).await);

        assert!(!is_refused(&data, &snapshot(&volume)).await, "a volume that was moved while its pod was down");
        assert!(!is_refused(&data, &tempdir().unwrap()).await, "a new volume");
        assert!(is_refused(&data, &before_crash).await, "a snapshot of the replaced volume");
        assert!(!is_refused(&empty_record(), &before_crash).await, "an accepted loss");
    }

    #[tokio::test(start_paused = true)]
    async fn the_replicas_of_a_refused_volume_are_marked_as_having_lost_data() {
        let data = empty_record();
        let volume = tempdir().unwrap();
        let guard = start(&data, &volume).await.unwrap();
        let old = snapshot(&volume);
        guard.run(node(0)).await.unwrap();
        let replicas = DataDirectory::new(old.path()).replicas();
        replicas.create(1).unwrap();
        assert!(is_refused(&data, &old).await);
        assert!(replicas.has_lost_data(1).unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn an_api_outage_stops_no_node_and_only_postpones_the_check() {
        let data = empty_record();
        let volume = tempdir().unwrap();
        drop(start(&data, &volume).await.unwrap());
        let old = snapshot(&volume);
        let guard = start(&data, &volume).await.unwrap();
        let stored = data.lock().unwrap().take();
        guard.run(node(2)).await.unwrap();
        start(&data, &old).await.unwrap().run(node(9)).await.unwrap();

        let rolled_back = start(&data, &old).await.unwrap();
        let healthy = start(&data, &volume).await.unwrap();
        *data.lock().unwrap() = stored;
        assert!(rolled_back.run(node(1)).await.unwrap_err().is::<RolledBack>());
        healthy.run(node(1)).await.unwrap();
    }
}
