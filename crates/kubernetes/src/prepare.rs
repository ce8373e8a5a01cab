//! Validates a release and creates its prerequisites before any pod changes.
//!
//! All checks run before the first change, and every change is idempotent.

mod quantity;
mod certificate;
mod claims;
mod installation;
mod secrets;
mod volumes;

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use dwell_admin::Report;
use dwell_server::{Config, ConfigOverrides, GroupMapping, MemoryBudget};
use serde_json::json;

pub use self::claims::Claim;
pub use self::quantity::{InvalidQuantity, Quantity};
pub use self::secrets::ReleaseSecrets;

use self::installation::{Installation, Security};
use self::volumes::TemplateChange;
use crate::restore::RestoreSource;

/// The state that a Helm release is about to apply.
pub struct Release {
    /// The path of the new configuration file.
    pub config: PathBuf,
    /// The name of the StatefulSet.
    pub stateful_set: String,
    /// The new number of pods.
    pub replicas: u32,
    /// The number of pods that bootstrap the cluster.
    pub bootstrap_nodes: u32,
    /// The memory limit of each server pod.
    pub memory_limit: Option<Quantity>,
    /// The claim template of the data volumes.
    pub data_claim: Option<Claim>,
    /// The data from which a new cluster will be restored.
    pub restore_from: Option<RestoreSource>,
    /// Whether to leave the repository unread, because only the server pods have access to it.
    pub skip_repository_check: bool,
    /// The Secrets to generate.
    pub secrets: ReleaseSecrets,
}

impl Release {
    /// Validates the release, creates or renews its Secrets and expands its volumes. Changes nothing if a check fails.
    ///
    /// Do not enable logging in a process that calls this, because the logs of `kube` may contain Secrets.
    pub async fn prepare(&self, report: &dyn Report) -> anyhow::Result<()> {
        let config = self.load_config().context("the pods cannot start with this configuration")?;
        let client = kube::Client::try_default().await.context("cannot connect to the Kubernetes API")?;
        let name = &self.stateful_set;
        let installed = Installation::read(&client, name).await.context("cannot read the current installation")?;
        installed.check_security(Security::of(&config))?;
        installed.check_bootstrap(self.replicas, self.bootstrap_nodes)?;
        // An existing cluster does not need the repository, which may be gone by now.
        if let Some(source) = &self.restore_from
            && installed.stateful_set.is_none()
            && installed.pods.is_empty()
        {
            ensure!(
                installed.claims.is_empty(),
                "the claims data-{name}-N remain from an earlier release, and a restore never overwrites data; delete \
                 them to restore, or unset `restore.url` to resume that cluster"
            );
            if !self.skip_repository_check {
                source.plan().await.with_context(|| format!("cannot restore from {}", source.location))?;
            }
        }
        let template_change = TemplateChange::plan(&installed, self.data_claim.as_ref().map(|claim| &*claim.0))?;
        if let Some(change) = &template_change {
            change.dry_run(&client).await?;
        }

        let reconciled = secrets::reconcile(&client, &self.secrets).await?;
        if let Some(warning) = &reconciled.warning {
            report.notice(warning);
        }
        let report = |text: String| report.result(&text, json!({ "outcome": text }));
        for secret in reconciled.written {
            report(format!("wrote Secret {secret}"))?;
        }
        if let Some(change) = &template_change {
            change.apply(&client).await?;
            report(format!("changed the claim template of StatefulSet {name}"))?;
        }
        report(format!("StatefulSet {name} is ready to be applied"))
    }

    fn load_config(&self) -> anyhow::Result<Config> {
        let config = Config::load(Some(self.config.as_path()), ConfigOverrides::default())?;
        GroupMapping::new(&config.oidc_groups)?;
        MemoryBudget::check_limit(&config, self.memory_limit.as_ref().map(|limit| limit.bytes))?;
        Ok(config)
    }
}
