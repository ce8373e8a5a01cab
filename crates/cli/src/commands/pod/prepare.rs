//! `dwell pod prepare`: validates a release and creates its prerequisites before any pod changes.
//!
//! All checks run before the first change, and every change is idempotent. This command must not enable logging: `kube`
//! logs responses that it cannot parse, and they may contain Secrets.

mod quantity;
mod certificate;
mod installation;
mod secrets;
mod volumes;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use dwell_server::{Config, ConfigOverrides, MemoryBudget};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use self::installation::{Installation, Security};
use self::quantity::Quantity;
use self::secrets::SecretArguments;
use self::volumes::Resize;
use crate::arguments::GlobalArguments;
use crate::output;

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
    /// Size of each data volume, such as 20Gi; smaller volumes are expanded
    #[arg(long, value_name = "QUANTITY")]
    volume_size: Option<Quantity>,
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
    let resize = Resize::plan(&installed, arguments.volume_size.as_ref())?;
    if let Some(resize) = &resize {
        resize.dry_run(&client).await?;
    }

    let report = |text: String| output::print(global.output, &text, json!({ "outcome": text }));
    for secret in secrets::reconcile(&client, &arguments.secrets).await? {
        report(format!("wrote Secret {secret}"))?;
    }
    if let Some(resize) = &resize {
        resize.apply(&client).await?;
        report(format!("changed the volume size of StatefulSet {name}"))?;
    }
    if installed.legacy_config.is_some() {
        keep_config_map(client, name).await.with_context(|| format!("cannot annotate ConfigMap {name}"))?;
    }
    report(format!("StatefulSet {name} is ready to be applied"))
}

fn load_config(arguments: &PrepareArguments) -> anyhow::Result<Config> {
    let config = Config::load(Some(arguments.config.as_path()), ConfigOverrides::default())?;
    MemoryBudget::check_limit(&config, arguments.memory_limit.as_ref().map(|limit| limit.bytes))?;
    Ok(config)
}

/// Prevents Helm from deleting the ConfigMap that v0.1.0 pods need if they restart during the upgrade.
async fn keep_config_map(client: kube::Client, name: &str) -> kube::Result<()> {
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { "helm.sh/resource-policy": "keep" } } }));
    Api::<ConfigMap>::default_namespaced(client).patch(name, &PatchParams::default(), &patch).await.map(drop)
}
