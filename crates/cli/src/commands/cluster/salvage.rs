//! `dwell cluster salvage`: goes on with one node when the majority is lost for good.

use anyhow::{Context, bail};
use clap::Args;
use dwell_server::Config;
use dwell_server::salvage::{self, Kept, Survivor};
use serde_json::{Value, json};

use crate::arguments::{GlobalArguments, NodeArguments, Output};
use crate::output;

/// The node must be stopped. Settings are those of the node, as `dwell server` finds them. Without --accept-loss nothing is
/// changed: run it on each node that is left, and take the one whose log ends latest.
#[derive(Debug, Args)]
pub struct SalvageArguments {
    #[command(flatten)]
    node: NodeArguments,
    /// Do it. What the lost nodes had confirmed and this one does not have is gone, and nobody can tell what it was; so are the
    /// namespaces of which it has no replica
    #[arg(long)]
    accept_loss: bool,
}

pub async fn run(global: &GlobalArguments, arguments: SalvageArguments) -> anyhow::Result<()> {
    let SalvageArguments { node, accept_loss } = arguments;
    let (file, overrides) = node.into_overrides();
    let config = Config::load(file.as_deref(), overrides).context("nothing was changed")?;
    let directory = config.data_dir.display().to_string();
    let survivor = salvage::look(&config)
        .await
        .with_context(|| format!("nothing was changed in {directory}, whose node must be stopped"))?;
    let remains = &survivor.system;
    let (last_index, last_term) = (remains.last_index(), remains.last_term());
    let (committed_index, term) = (remains.committed_index, remains.term);
    let members: Vec<u64> = remains.members.keys().copied().collect();
    let lost: Vec<u64> = members.iter().copied().filter(|member| *member != config.node_id).collect();
    let (kept, dropped, namespace_rows) = namespaces(&survivor);
    let cluster_id = match accept_loss {
        true => {
            let salvaged = salvage::go_on_alone(&config, survivor).await;
            let interrupted = || format!("run the command again before the node is started over {directory}");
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
        Output::Json => output::line(value)?,
        Output::Table => {
            let mut rows = vec![
                ("node", format!("{}, in {directory}", config.node_id)),
                ("members so far", format!("{members:?}")),
                ("log ends with", format!("index {last_index}, of term {last_term}")),
                ("known as committed", format!("up to index {committed_index}")),
                ("latest term", term.to_string()),
                ("may be lost", format!("what the nodes {lost:?} confirmed behind index {last_index}")),
            ];
            rows.extend(namespace_rows);
            rows.extend(
                cluster_id.as_ref().map(|id| ("new cluster", format!("{id}, of node {} alone", config.node_id))),
            );
            output::rows(&rows)?;
        }
    }
    if cluster_id.is_none() {
        bail!(
            "nothing was changed: take the node whose log ends with the latest term, and of those with the highest index, and add \
             --accept-loss there"
        );
    }
    Ok(())
}

/// The namespaces that go on and those that do not, as JSON, and both for people.
fn namespaces(survivor: &Survivor) -> (Vec<Value>, Vec<Value>, Vec<(&'static str, String)>) {
    let (mut kept, mut dropped, mut rows) = (Vec::new(), Vec::new(), Vec::new());
    for Kept { record, last_index, last_term } in &survivor.kept {
        let name = &record.name;
        kept.push(json!({ "name": name, "last_log_index": last_index, "last_log_term": last_term }));
        rows.push(("namespace kept", format!("{name}: its log ends with index {last_index}, of term {last_term}")));
    }
    for record in &survivor.dropped {
        let (name, nodes) = (&record.name, [&record.nodes[..], &record.leaving].concat());
        dropped.push(json!({ "name": name, "node_ids": nodes }));
        rows.push(("namespace dropped", format!("{name}: no whole replica is here; it was on the nodes {nodes:?}")));
    }
    (kept, dropped, rows)
}
