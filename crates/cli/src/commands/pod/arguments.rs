//! The options of `dwell pod`. Every build has them, so that the help and the manual pages are complete.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use dwell_backup::Location;
#[cfg(feature = "kubernetes")]
use dwell_kubernetes::{Claim, HostTemplate, Quantity};

use crate::arguments::ConfirmArguments;
use crate::process::logging::LogFormat;
use crate::time::parse_duration;

// A build that cannot run the commands does not validate these values.
#[cfg(not(feature = "kubernetes"))]
use std::string::{String as Claim, String as HostTemplate, String as Quantity};

#[derive(Debug, Subcommand)]
pub enum PodCommand {
    /// Run this pod's node, bootstrapping a new cluster or joining the existing one
    ///
    /// Reads the same configuration file and `DWELL_*` variables as `dwell server`. The node ID and member list are set
    /// automatically.
    Run(Box<RunArguments>),
    /// Wait until the cluster can do without this pod (preStop hook)
    ///
    /// A pod that will be recreated waits until every namespace has a majority without it. A pod that a scale-down
    /// removes is first drained and removed from the cluster. Delays are reported as `TerminationDelayed` events.
    Stop(StopArguments),
    /// Drain and remove the members that a forced scale-down left behind (idempotent)
    Prune {
        /// Number of pods to keep (ordinals 0 to COUNT-1)
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        replicas: u32,
        /// Template for pod host names, with {ordinal} as a placeholder
        #[arg(long, value_name = "HOST")]
        host: HostTemplate,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
    /// Validate a release, create its missing Secrets and expand its volumes (Helm hook, idempotent)
    ///
    /// Changes nothing if a check fails. Renews the certificates if they expire within 90 days. Never replaces an
    /// existing password or certificate authority.
    Prepare(Box<PrepareArguments>),
    /// Send a delayed message through a temporary queue (Helm test)
    Test,
}

/// Options for `dwell pod run`.
#[derive(Debug, Args)]
pub struct RunArguments {
    /// Path to a TOML configuration file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Pod name, which must end in the pod's StatefulSet ordinal
    #[arg(long, value_name = "NAME")]
    pub pod_name: String,
    /// Number of pods that bootstrap the cluster, starting at ordinal 0; do not change it when scaling
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=16))]
    pub bootstrap_nodes: u32,
    /// Template for pod host names, with {ordinal} as a placeholder
    #[arg(long, value_name = "HOST")]
    pub host: HostTemplate,
    #[command(flatten)]
    pub restore: RestoreSourceArguments,
    /// Bootstrap a new cluster whenever all pods have lost their data
    ///
    /// By default, the pods bootstrap only once, and record that in the ConfigMap STATEFULSET-cluster, which must exist.
    #[arg(long)]
    pub ephemeral: bool,
    /// Log format (set the log level with RUST_LOG)
    #[arg(long, value_enum, default_value = "json")]
    pub log_format: LogFormat,
}

/// Options for `dwell pod stop`.
#[derive(Debug, Args)]
pub struct StopArguments {
    /// Pod name, which must end in the pod's StatefulSet ordinal
    #[arg(long, value_name = "NAME", env = "POD_NAME")]
    pub pod_name: String,
    /// Template for pod host names, with {ordinal} as a placeholder
    #[arg(long, value_name = "HOST")]
    pub host: HostTemplate,
    /// Client port of the pods
    #[arg(long, value_name = "PORT", default_value_t = 7600)]
    pub client_port: u16,
    /// HTTP port of the pods
    #[arg(long, value_name = "PORT", default_value_t = 7602)]
    pub http_port: u16,
    /// Time to wait for Kubernetes to stop routing clients to this pod (at least 1s is used)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "5s")]
    pub wait: Duration,
}

/// Options for `dwell pod prepare`.
#[derive(Debug, Args)]
pub struct PrepareArguments {
    /// Path to the new TOML configuration file
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Name of the StatefulSet
    #[arg(long, value_name = "NAME")]
    pub stateful_set: String,
    /// New number of pods
    #[arg(long, value_name = "COUNT")]
    pub replicas: u32,
    /// Number of pods that bootstrap the cluster
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=16))]
    pub bootstrap_nodes: u32,
    /// Memory limit of each server pod, such as 1536Mi
    #[arg(long, value_name = "QUANTITY")]
    pub memory_limit: Option<Quantity>,
    /// Claim template of the data volumes; smaller volumes are expanded
    #[arg(long, value_name = "JSON")]
    pub data_claim: Option<Claim>,
    #[command(flatten)]
    pub restore: RestoreSourceArguments,
    /// Do not read the repository, because only the server pods have access to it
    #[arg(long, requires = "location")]
    pub skip_repository_check: bool,
    #[command(flatten)]
    pub secrets: SecretArguments,
}

/// The Secrets that `dwell pod prepare` generates.
#[derive(Debug, Args)]
pub struct SecretArguments {
    /// Secret to create with a random password, unless it exists
    #[arg(long, value_name = "NAME")]
    pub password_secret: Option<String>,
    /// Key of the password in --password-secret
    #[arg(long, value_name = "KEY", default_value = "password")]
    pub password_key: String,
    /// Secret to create with a certificate authority, unless it exists
    #[arg(long, value_name = "NAME", requires = "tls_secret")]
    pub ca_secret: Option<String>,
    /// Secret for the node certificate, which is reissued if it lacks a name or expires soon
    #[arg(long, value_name = "NAME", requires = "ca_secret", requires = "tls_names")]
    pub tls_secret: Option<String>,
    /// DNS name or IP address for the node certificate (repeatable)
    #[arg(long = "tls-name", value_name = "HOST", requires = "tls_secret")]
    pub tls_names: Vec<String>,
    /// User to issue a client certificate for, and the Secret to store it in (repeatable)
    #[arg(long = "client-certificate", value_name = "USER=SECRET", value_parser = parse_client, requires = "ca_secret")]
    pub clients: Vec<(String, String)>,
}

fn parse_client(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.rsplit_once('=').filter(|(user, secret)| !user.is_empty() && !secret.is_empty());
    parts.map(|(user, secret)| (user.to_owned(), secret.to_owned())).ok_or("expected USER=SECRET")
}

/// The data from which a new cluster is restored.
#[derive(Debug, Args)]
pub struct RestoreSourceArguments {
    /// Repository to bootstrap a new cluster from, by default at its latest moment
    ///
    /// Ignored by a pod that has data or joins an existing cluster. The data directory must not be a mount point.
    #[arg(long = "restore-from", value_name = "URL")]
    pub location: Option<Location>,
    /// Backup to restore
    #[arg(long = "restore-backup", value_name = "ID", requires = "location", conflicts_with = "time")]
    pub backup: Option<String>,
    /// Moment to restore from the archive, in RFC 3339 format
    #[arg(long = "restore-time", value_name = "TIME", requires = "location")]
    pub time: Option<jiff::Timestamp>,
    /// Namespace to leave out of the restore (repeatable)
    #[arg(long = "restore-omit", value_name = "NAMESPACE", requires = "location")]
    pub omit: Vec<String>,
    /// File with the key of an encrypted repository
    #[arg(long = "restore-key-file", value_name = "FILE", requires = "location")]
    pub key_file: Option<PathBuf>,
}
