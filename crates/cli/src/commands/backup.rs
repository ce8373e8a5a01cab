//! `dwell backup`: keeps all that a cluster has stored in a folder, and begins a new cluster with it.

mod create;
mod signature;

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Subcommand};
use dwell_client::DEFAULT_NAMESPACE;
use dwell_server::Config;
use dwell_server::backup::{self, Restored};
use dwell_storage::backup::Backup;
use serde_json::{Value, json};

use self::create::create;
pub(super) use self::signature::Key;
use crate::arguments::{GlobalArguments, NodeArguments, Output};
use crate::output;
use crate::times::show_ms;

#[derive(Debug, Args)]
pub struct BackupArguments {
    #[command(subcommand)]
    command: BackupCommand,
    /// A file with a secret of 32 bytes or more: `create` signs the backup with it; `verify` and `restore` refuse one that is not
    /// signed with it, or was changed since
    #[arg(long, global = true, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Write all that the running cluster has stored to a folder, with everything that was confirmed before. With --namespace:
    /// that one alone
    Create {
        /// A folder that is empty or not there
        #[arg(long, value_name = "DIRECTORY")]
        to: PathBuf,
        /// The node to take it from, of each namespace that it has [default: a follower]
        #[arg(long, value_name = "ID")]
        node: Option<u64>,
    },
    /// Read all of a backup, and fail if any of it is not as it was written. Needs no cluster
    Verify {
        /// The backup
        #[arg(value_name = "DIRECTORY")]
        directory: PathBuf,
    },
    /// Begin a new cluster with a backup: make the empty data directory of one of its first members. Needs no cluster;
    /// into one that runs, `dwell namespace restore` brings a namespace
    Restore(Box<RestoreArguments>),
}

/// Settings are those of the node, as `dwell server` finds them: flags override `DWELL_*` variables, which override the
/// file. Each of the new cluster's members is given the same backup, on its own machine; then all are started, as ever.
#[derive(Debug, Args)]
struct RestoreArguments {
    /// The backup
    #[arg(value_name = "DIRECTORY")]
    directory: PathBuf,
    #[command(flatten)]
    node: NodeArguments,
}

pub async fn run(global: &GlobalArguments, arguments: BackupArguments) -> anyhow::Result<()> {
    let key = arguments.key_file.as_deref().map(Key::read).transpose()?;
    let check_signed = |directory: &Path| key.as_ref().map_or(Ok(()), |key| key.verify(directory));
    match arguments.command {
        BackupCommand::Create { to, node } => {
            let backup = create(global, &to, node).await.with_context(|| format!("no backup in {}", to.display()))?;
            if let Some(key) = &key {
                key.sign(&to).with_context(|| format!("the backup in {} is not signed", to.display()))?;
            }
            show(global, &to, &backup, "written", None)
        }
        BackupCommand::Verify { directory } => {
            check_signed(&directory)?;
            let backup = backup::verify(&directory).with_context(|| format!("{} is not whole", directory.display()))?;
            show(global, &directory, &backup, "whole", None)
        }
        BackupCommand::Restore(arguments) => {
            check_signed(&arguments.directory).context("nothing is restored")?;
            restore(global, *arguments)
        }
    }
}

fn restore(global: &GlobalArguments, arguments: RestoreArguments) -> anyhow::Result<()> {
    let RestoreArguments { directory, node } = arguments;
    let (file, overrides) = node.into_overrides();
    let config = Config::load(file.as_deref(), overrides).context("nothing is restored")?;
    let restored = backup::restore(&directory, &config);
    let restored = restored.with_context(|| format!("nothing is restored to {}", config.data_dir.display()))?;
    if !restored.left_out.is_empty() {
        let names = restored.left_out.join(", ");
        output::note(global.output, &format!("the old cluster had namespaces that are not in the backup: {names}"));
    }
    show(global, &directory, &restored.backup, "restored", Some((&restored, &config)))
}

fn show(
    global: &GlobalArguments,
    directory: &Path,
    backup: &Backup,
    outcome: &str,
    restored: Option<(&Restored, &Config)>,
) -> anyhow::Result<()> {
    if global.output == Output::Json {
        return output::line(to_json(directory, backup, outcome, restored));
    }
    let (about, (files, bytes)) = (backup.description(), totals(backup));
    let mut rows = vec![
        ("backup", directory.display().to_string()),
        ("outcome", outcome.to_owned()),
        ("begun", show_ms(i64::try_from(about.begun_at_ms).unwrap_or(i64::MAX))),
        ("index", about.index.to_string()),
        ("files", files.to_string()),
        ("bytes", bytes.to_string()),
        ("of cluster", about.cluster_id.clone()),
        ("from node", format!("{}, of version {}", about.node_id, about.node_version)),
    ];
    if !about.namespace.is_empty() {
        rows.push((
            "namespace",
            format!("{} alone, which is `default` if a cluster is begun with it", about.namespace),
        ));
    }
    for (namespace, part) in backup.namespaces() {
        let (name, index, bytes) = (&namespace.name, part.description().index, part.snapshot().length());
        let nodes = restored.and_then(|(restored, _)| restored.placed.get(&namespace.group_id));
        let nodes = nodes.map(|nodes| format!(", on the nodes {nodes:?}")).unwrap_or_default();
        rows.push(("namespace", format!("{name}: index {index}, {bytes} bytes{nodes}")));
    }
    if let Some((restored, config)) = restored {
        rows.push(("new cluster", restored.cluster_id.to_string()));
        rows.push(("node", format!("{}, in {}", config.node_id, config.data_dir.display())));
        let members = restored.members.iter().map(|(id, at)| format!("{id} at {} and {}", at.peer, at.client));
        rows.push(("members", members.collect::<Vec<_>>().join("; ")));
    }
    output::rows(&rows)
}

fn to_json(directory: &Path, backup: &Backup, outcome: &str, restored: Option<(&Restored, &Config)>) -> Value {
    let (about, (files, bytes)) = (backup.description(), totals(backup));
    let namespaces = backup.namespaces().iter().map(|(namespace, part)| {
        let (about, (files, bytes)) = (part.description(), totals(part));
        json!({
            "name": namespace.name,
            "begun_at_ms": about.begun_at_ms,
            "index": about.index,
            "files": files,
            "bytes": bytes,
            "node_id": about.node_id,
        })
    });
    let members = about.members.iter().map(|member| {
        json!({
            "node_id": member.node_id,
            "peer_address": member.peer_address,
            "client_address": member.client_address,
            "voter": member.voter,
        })
    });
    let mut value = json!({
        "backup": directory.display().to_string(),
        "outcome": outcome,
        "begun_at_ms": about.begun_at_ms,
        "index": about.index,
        "term": about.term,
        "files": files,
        "bytes": bytes,
        "cluster_id": about.cluster_id,
        "node_id": about.node_id,
        "node_version": about.node_version,
        "members": members.collect::<Vec<_>>(),
        "namespace": if about.namespace.is_empty() { DEFAULT_NAMESPACE } else { &about.namespace },
        "namespaces": namespaces.collect::<Vec<_>>(),
    });
    if let Some((restored, config)) = restored {
        let placed = backup
            .namespaces()
            .iter()
            .map(|(namespace, _)| (namespace.name.clone(), json!(restored.placed.get(&namespace.group_id))));
        value["restored"] = json!({
            "cluster_id": restored.cluster_id.to_string(),
            "node_id": config.node_id,
            "data_dir": config.data_dir.display().to_string(),
            "members": restored.members.keys().collect::<Vec<_>>(),
            "namespaces": Value::Object(placed.collect()),
            "left_out": restored.left_out,
        });
    }
    value
}

/// Its files and their bytes, with those of its namespaces.
fn totals(backup: &Backup) -> (usize, u64) {
    let parts = backup.namespaces().iter().map(|(_, part)| part).chain([backup]).map(Backup::snapshot);
    parts.fold((0, 0), |(files, bytes), part| (files + part.files().len(), bytes + part.length()))
}
