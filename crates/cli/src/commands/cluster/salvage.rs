//! `dwell cluster salvage`: goes on with one node when the majority is lost for good.

use anyhow::{Context, bail};
use clap::Args;
use dwell_server::{Config, salvage};
use serde_json::json;

use crate::arguments::{GlobalArguments, NodeArguments, Output};
use crate::output;

/// The node must be stopped. Settings are those of the node, as `dwell server` finds them. Without --accept-loss nothing is
/// changed: run it on each node that is left, and take the one whose log ends latest.
#[derive(Debug, Args)]
pub struct SalvageArguments {
    #[command(flatten)]
    node: NodeArguments,
    /// Do it. What the lost nodes had confirmed and this one does not have is gone, and nobody can tell what it was
    #[arg(long)]
    accept_loss: bool,
}

pub async fn run(global: &GlobalArguments, arguments: SalvageArguments) -> anyhow::Result<()> {
    let SalvageArguments { node, accept_loss } = arguments;
    let (file, overrides) = node.into_overrides();
    let config = Config::load(file.as_deref(), overrides).context("nothing was changed")?;
    let directory = config.data_dir.display().to_string();
    let remains = salvage::look(&config)
        .await
        .with_context(|| format!("nothing was changed in {directory}, whose node must be stopped"))?;
    let (last_index, last_term) = (remains.last_index(), remains.last_term());
    let (committed_index, term) = (remains.committed_index, remains.term);
    let members: Vec<u64> = remains.members.keys().copied().collect();
    let lost: Vec<u64> = members.iter().copied().filter(|member| *member != config.node_id).collect();
    let cluster_id = match accept_loss {
        true => {
            let salvaged = salvage::go_on_alone(&config, remains).await;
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
