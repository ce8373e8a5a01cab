//! `dwell cluster salvage`: rebuilds a cluster from one surviving node after a permanent loss of quorum.

use anyhow::{Context, bail};
use clap::Args;
use dwell_server::Config;
use dwell_server::offline::salvage::{self, SurvivingNamespace, Survivor};
use serde_json::{Value, json};

use crate::arguments::{ConfirmArguments, GlobalArguments, NodeArguments};
use crate::output::{self, OutputFormat};

/// Options for `dwell cluster salvage`. The node configuration is loaded in the same way as for `dwell server`.
#[derive(Debug, Args)]
pub struct SalvageArguments {
    #[command(flatten)]
    node: NodeArguments,
    /// Perform the recovery and accept possible data loss
    ///
    /// Confirmed writes that were not replicated to this node are silently lost. Namespaces with no replica on this
    /// node are also lost.
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    confirm: ConfirmArguments,
}

pub async fn run(global: &GlobalArguments, arguments: SalvageArguments) -> anyhow::Result<()> {
    let SalvageArguments { node, accept_loss, confirm } = arguments;
    let (file, overrides) = node.into_overrides();
    let config = Config::load(file.as_deref(), overrides).context("nothing was changed")?;
    let directory = config.data_dir.display().to_string();
    let survivor = salvage::inspect(&config)
        .await
        .with_context(|| format!("cannot inspect {directory} (the node must be stopped); nothing was changed"))?;
    let remains = &survivor.system;
    let (last_index, last_term) = (remains.last_index(), remains.last_term());
    let (committed_index, term) = (remains.committed_index, remains.term);
    let members: Vec<u64> = remains.members.keys().copied().collect();
    let lost: Vec<u64> = members.iter().copied().filter(|member| *member != config.node_id).collect();
    let (kept, dropped, namespace_rows) = namespaces(&survivor);
    let cluster_id = match accept_loss {
        true => {
            confirm.ask(&format!(
                "This starts a new cluster without nodes {lost:?}. It loses the writes that this node lacks, and {}.",
                output::plural(dropped.len(), "namespace")
            ))?;
            let salvaged = salvage::force_new_cluster(&config, survivor).await;
            let interrupted =
                || format!("salvage did not finish; run it again before starting the node in {directory}");
            Some(salvaged.with_context(interrupted)?.to_string())
        }
        false => None,
    };
    let value = json!({
        "node_id": config.node_id,
        "data_dir": directory,
        "members": members,
        "last_log_index": last_index,
        "last_log_term": last_term,
        "committed_index": committed_index,
        "term": term,
        "namespaces_kept": kept,
        "namespaces_dropped": dropped,
        "cluster_id": cluster_id,
    });
    match global.output {
        OutputFormat::Json => output::line(value)?,
        OutputFormat::Table => {
            let mut rows = vec![
                ("node", format!("{}, in {directory}", config.node_id)),
                ("previous members", format!("{members:?}")),
                ("last log entry", format!("index {last_index}, term {last_term}")),
                ("known committed", format!("up to index {committed_index}")),
                ("latest term", term.to_string()),
                ("may be lost", format!("writes confirmed by nodes {lost:?} after index {last_index}")),
            ];
            rows.extend(namespace_rows);
            rows.extend(cluster_id.as_ref().map(|id| ("new cluster", format!("{id} (node {} only)", config.node_id))));
            output::rows(&rows)?;
        }
    }
    if cluster_id.is_none() {
        bail!(
            "nothing was changed; to proceed, rerun with --accept-loss on the node with the most up-to-date log \
             (compare the last entries by term, then by index)"
        );
    }
    Ok(())
}

/// Describes which namespaces survive the recovery. Returns JSON for the kept namespaces, JSON for the dropped
/// namespaces, and table rows for both.
fn namespaces(survivor: &Survivor) -> (Vec<Value>, Vec<Value>, Vec<(&'static str, String)>) {
    let (mut kept, mut dropped, mut rows) = (Vec::new(), Vec::new(), Vec::new());
    for SurvivingNamespace { record, last_index, last_term } in &survivor.kept {
        let name = &record.name;
        kept.push(json!({ "name": name, "last_log_index": last_index, "last_log_term": last_term }));
        rows.push(("namespace kept", format!("{name}: log ends at index {last_index}, term {last_term}")));
    }
    for record in &survivor.dropped {
        let (name, nodes) = (&record.name, [&record.nodes[..], &record.leaving].concat());
        dropped.push(json!({ "name": name, "node_ids": nodes }));
        rows.push(("namespace dropped", format!("{name}: no complete replica on this node (was on nodes {nodes:?})")));
    }
    (kept, dropped, rows)
}
