//! `dwell cluster salvage`: rebuilds a cluster from one surviving node after a permanent loss of quorum.

use anyhow::{Context, bail};
use clap::Args;
use dwell_server::Config;
use dwell_server::offline::comparison::{Compared, Comparison, Newer, Recommendation, compare};
use dwell_server::offline::salvage::{self, Salvaged, SurvivingNamespace, Survivor};
use serde_json::{Value, json};

use crate::arguments::{ConfirmArguments, GlobalArguments, NodeArguments};
use crate::output;
use crate::time::format_time_ms;

type Rows = Vec<(&'static str, String)>;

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
    let survivor = salvage::inspect(&config).await.map_err(|error| {
        let hint = if salvage::is_rolled_back(&error) {
            "to compare it with the archive, do the dry run on a copy with another `cluster_id_file`"
        } else {
            "the node must be stopped"
        };
        anyhow::Error::new(error).context(format!("cannot inspect {directory} ({hint}); nothing was changed"))
    })?;
    let (mut value, mut rows) = describe_survivor(&config, &survivor);
    let comparison = compare(&config, &survivor).await;
    let (archive, archive_rows) = describe_comparison(&comparison);
    let recommendation = comparison.recommendation();
    let (name, advice) = describe_recommendation(recommendation);
    value["archive"] = archive;
    value["recommendation"] = json!(name);
    rows.extend(archive_rows);
    if !accept_loss {
        rows.push(("recommendation", name.to_owned()));
        output::record(global.output, &rows, value)?;
        match recommendation {
            Recommendation::Salvage => bail!("nothing was changed; {advice}"),
            _ => bail!("nothing was changed; {advice}; to salvage this node anyway, rerun with --accept-loss"),
        }
    }

    if let Some(warning) = warning(recommendation) {
        output::notice(global.output, &format!("warning: {warning}"));
    }
    let lost = lost_nodes(&config, &survivor);
    let without = if lost.is_empty() { String::new() } else { format!(" without nodes {lost:?}") };
    confirm.ask(&format!(
        "This starts a new cluster{without}. It loses the writes that this node lacks, and {}.",
        output::plural(survivor.dropped.len(), "namespace")
    ))?;
    let interrupted = || format!("salvage did not finish; run it again before starting the node in {directory}");
    let Salvaged { cluster_id, users } =
        salvage::force_new_cluster(&config, survivor).await.with_context(interrupted)?;
    value["cluster_id"] = json!(cluster_id.to_string());
    rows.push(("new cluster", format!("{cluster_id} (node {} only)", config.node_id)));
    rows.push(("users", if users.is_empty() { "none".to_owned() } else { users.join(", ") }));
    value["users"] = json!(users);
    output::record(global.output, &rows, value)?;
    output::notice(
        global.output,
        "the new cluster starts paused; reconcile it and review its users, then run `dwell cluster resume`",
    );
    Ok(())
}

fn lost_nodes(config: &Config, survivor: &Survivor) -> Vec<u64> {
    survivor.system.members.keys().copied().filter(|member| *member != config.node_id).collect()
}

fn time(time_ms: u64) -> String {
    format_time_ms(time_ms.cast_signed())
}

/// Describes what a salvage keeps and drops, as JSON and as table rows.
fn describe_survivor(config: &Config, survivor: &Survivor) -> (Value, Rows) {
    let system = &survivor.system;
    let directory = config.data_dir.display().to_string();
    let last_index = system.last_index();
    let last_term = system.last_term();
    let members: Vec<u64> = system.members.keys().copied().collect();
    let recovery_point = time(survivor.recovery_point_ms());
    let lost = lost_nodes(config, survivor);
    let by = if lost.is_empty() { String::new() } else { format!(" by nodes {lost:?}") };
    let mut rows = vec![
        ("node", format!("{}, in {directory}", config.node_id)),
        ("previous members", format!("{members:?}")),
        ("last log entry", format!("index {last_index}, term {last_term}")),
        ("known committed", format!("up to index {}", system.committed_index)),
        ("latest term", system.term.to_string()),
        ("recovery point", recovery_point.clone()),
        ("may be lost", format!("writes confirmed{by} after the recovery point")),
    ];
    let mut kept = Vec::new();
    let mut dropped = Vec::new();
    for SurvivingNamespace { record, log } in &survivor.kept {
        let name = &record.name;
        let index = log.last_index;
        let term = log.last_term;
        let point = time(log.recovery_point_ms);
        kept.push(json!({ "name": name, "last_log_index": index, "last_log_term": term, "recovery_point": point }));
        rows.push((
            "namespace kept",
            format!("{name}: log ends at index {index}, term {term}; recovery point {point}"),
        ));
    }
    for record in &survivor.dropped {
        let name = &record.name;
        let nodes = [&record.nodes[..], &record.leaving].concat();
        dropped.push(json!({ "name": name, "node_ids": nodes }));
        rows.push(("namespace dropped", format!("{name}: no complete replica on this node (was on nodes {nodes:?})")));
    }
    let value = json!({
        "node_id": config.node_id,
        "data_dir": directory,
        "members": members,
        "last_log_index": last_index,
        "last_log_term": last_term,
        "committed_index": system.committed_index,
        "term": system.term,
        "recovery_point": recovery_point,
        "namespaces_kept": kept,
        "namespaces_dropped": dropped,
        "cluster_id": null,
        "users": null,
    });
    (value, rows)
}

/// Describes how the archive compares with the node, as JSON and as table rows.
fn describe_comparison(comparison: &Comparison) -> (Value, Rows) {
    let namespaces = match comparison {
        Comparison::NoArchive => {
            return (Value::Null, vec![("archive", "not compared, because `archive_url` is not set".to_owned())]);
        }
        Comparison::Failed(error) => {
            return (json!({ "error": error.to_string() }), vec![("archive", format!("not compared: {error}"))]);
        }
        Comparison::Namespaces(namespaces) => namespaces,
    };
    let mut values = Vec::new();
    let mut rows = Rows::new();
    for (name, result) in namespaces {
        let (mut value, text) = match result {
            Ok(compared) => describe_namespace(compared),
            Err(error) => (json!({ "error": error.to_string() }), format!("not compared: {error}")),
        };
        value["name"] = json!(name);
        values.push(value);
        rows.push(("archive", format!("{name}: {text}")));
    }
    (json!({ "namespaces": values }), rows)
}

fn describe_namespace(Compared { newer, archive }: &Compared) -> (Value, String) {
    let (newer, verdict) = match newer {
        Newer::Archive => (Some("archive"), "newer than this node"),
        Newer::Survivor => (Some("node"), "older than this node"),
        Newer::Both => (Some("both"), "forked from this node's history"),
        Newer::Neither => (None, "the same as this node"),
    };
    let value = json!({
        "newer": newer,
        "last_log_index": archive.map(|end| end.last_index),
        "until": archive.map(|end| time(end.time_ms)),
    });
    match archive {
        Some(end) => (value, format!("{verdict}; ends at index {}, {}", end.last_index, time(end.time_ms))),
        None => (value, "not archived".to_owned()),
    }
}

/// Returns a recommendation's name and its advice.
fn describe_recommendation(recommendation: Recommendation) -> (&'static str, &'static str) {
    match recommendation {
        Recommendation::Archive => {
            ("archive", "the archive is newer than this node, so restore it with `dwell backup restore`")
        }
        Recommendation::Salvage => (
            "salvage",
            "rerun with --accept-loss on the node with the most up-to-date log (compare the last entries by term, then \
             by index)",
        ),
        Recommendation::Mixed => (
            "mixed",
            "the archive is newer for only some namespaces, so combine it with this node as in \
             docs/operations/recovery.md",
        ),
        Recommendation::Forked => (
            "forked",
            "this node and the archive have forked, and each has writes that the other lacks, so choose a history as \
             in docs/operations/archive.md#forks",
        ),
        Recommendation::Unknown => {
            ("unknown", "the archive could not be compared and may be newer, so correct that and repeat the dry run")
        }
    }
}

/// Returns what a salvage against the recommendation loses.
fn warning(recommendation: Recommendation) -> Option<&'static str> {
    match recommendation {
        Recommendation::Salvage => None,
        Recommendation::Archive => Some("the archive is newer than this node; a salvage leaves out its later writes"),
        Recommendation::Mixed => {
            Some("the archive is newer for some namespaces; a salvage leaves out their later writes")
        }
        Recommendation::Forked => {
            Some("the archive has another history; a salvage leaves out its writes since the fork")
        }
        Recommendation::Unknown => {
            Some("the archive could not be compared; a salvage may leave out writes that it has")
        }
    }
}
