//! `dwell pod prepare`: validates a release and creates its prerequisites before any pod changes.
//!
//! All checks run before the first change, and every change is idempotent. This command must not enable logging: `kube`
//! logs responses that it cannot parse, and they may contain Secrets.

mod quantity;
mod certificate;
mod claims;
mod installation;
mod secrets;
mod volumes;

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use dwell_server::{Config, ConfigOverrides, MemoryBudget};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::json;

use self::installation::{Installation, Security};
use self::quantity::Quantity;
use self::secrets::SecretArguments;
use self::volumes::TemplateChange;
use crate::arguments::GlobalArguments;
use crate::output;
use crate::pod::select_backup;

/// Options for `dwell pod prepare`.
#[derive(Debug, Args)]
pub struct PrepareArguments {
    /// Path to the new TOML configuration file
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Name of the StatefulSet
    #[arg(long, value_name = "NAME")]
    stateful_set: String,
    /// New number of pods
    #[arg(long, value_name = "COUNT")]
    replicas: u32,
    /// Number of pods that bootstrap the cluster
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=16))]
    bootstrap_nodes: u32,
    /// Memory limit of each server pod, such as 1536Mi
    #[arg(long, value_name = "QUANTITY")]
    memory_limit: Option<Quantity>,
    /// Claim template of the data volumes; smaller volumes are expanded
    #[arg(long, value_name = "JSON", value_parser = claims::parse)]
    data_claim: Option<Box<PersistentVolumeClaim>>,
    /// Claim for backups, which is created or expanded
    #[arg(long, value_name = "JSON", value_parser = claims::parse)]
    backup_claim: Option<Box<PersistentVolumeClaim>>,
    /// Backup, or directory of backups, from which a new cluster will be restored
    #[arg(long, value_name = "DIRECTORY")]
    restore_from: Option<PathBuf>,
    #[command(flatten)]
    secrets: SecretArguments,
}

pub async fn run(global: &GlobalArguments, arguments: PrepareArguments) -> anyhow::Result<()> {
    let config = load_config(&arguments).context("the pods cannot start with this configuration")?;
    let client = kube::Client::try_default().await.context("cannot connect to the Kubernetes API")?;
    let name = &arguments.stateful_set;
    let installed = Installation::read(&client, name).await.context("cannot read the current installation")?;
    installed.check_security(Security::of(&config))?;
    installed.check_bootstrap(arguments.replicas, arguments.bootstrap_nodes)?;
    // An existing cluster does not need the backup, which may have expired by now.
    if let Some(source) = &arguments.restore_from
        && installed.stateful_set.is_none()
        && installed.pods.is_empty()
    {
        ensure!(
            installed.claims.is_empty(),
            "the claims data-{name}-N remain from an earlier release, and a restore never overwrites data; delete them \
             to restore the backup, or unset `restore.claim` to resume that cluster"
        );
        select_backup(source, None)?;
    }
    let template_change = TemplateChange::plan(&installed, arguments.data_claim.as_deref())?;
    if let Some(change) = &template_change {
        change.dry_run(&client).await?;
    }
    if let Some(claim) = &arguments.backup_claim {
        claims::reconcile(&client, claim, true).await?;
    }

    let report = |text: String| output::print(global.output, &text, json!({ "outcome": text }));
    for secret in secrets::reconcile(&client, &arguments.secrets).await? {
        report(format!("wrote Secret {secret}"))?;
    }
    if let Some(claim) = &arguments.backup_claim {
        claims::reconcile(&client, claim, false).await?;
    }
    if let Some(change) = &template_change {
        change.apply(&client).await?;
        report(format!("changed the claim template of StatefulSet {name}"))?;
    }
    report(format!("StatefulSet {name} is ready to be applied"))
}

fn load_config(arguments: &PrepareArguments) -> anyhow::Result<Config> {
    let config = Config::load(Some(arguments.config.as_path()), ConfigOverrides::default())?;
    MemoryBudget::check_limit(&config, arguments.memory_limit.as_ref().map(|limit| limit.bytes))?;
    Ok(config)
}
