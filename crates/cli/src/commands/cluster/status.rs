//! `dwell status`: shows the server's verdict on the cluster's health, and the status that each node reports.

mod outboxes;
mod remedy;

use std::collections::BTreeMap;

use dwell_client::{ArchiveStatus, ClusterHealth, ClusterStatus, DiskSpace, Error, NamespaceAtRisk};
use futures::future::join_all;
use serde_json::{Value, json};

use crate::arguments::GlobalArguments;
use crate::errors::no_answer::NoAnswer;
use crate::output::{self, OutputFormat, add_fields, bytes_text, json_fields};
use crate::time::{format_duration_ms, format_time_ms};

/// A cluster member and the status that it reported.
struct Node {
    address: String,
    voter: bool,
    status: Result<ClusterStatus, Error>,
}

pub async fn run(global: &GlobalArguments) -> anyhow::Result<()> {
    let client = global.client()?;
    let first = client.discover().await.map_err(|error| match error {
        Error::Unavailable { .. } => anyhow::Error::from(error).context(NoAnswer(global.server.clone())),
        error => error.into(),
    })?;
    if let Some(name) = global.named_namespace() {
        let hint = "run `dwell namespace list` to see which nodes host it";
        anyhow::ensure!(
            !first.members.is_empty(),
            "node {} reports no replicas of namespace `{name}`; {hint}",
            first.node_id
        );
    }
    let nodes: BTreeMap<u64, Node> = join_all(first.members.iter().map(async |member| {
        let status = client.member_status(member).await;
        (member.node_id, Node { address: member.client_address.clone(), voter: member.voter, status })
    }))
    .await
    .into_iter()
    .collect();
    // The first node to respond may be lagging, cut off or removed.
    let responses = nodes.values().flat_map(|node| &node.status).filter(|status| status.cluster_id == first.cluster_id);
    let newest = responses.max_by_key(|status| {
        let has_leader = status.health.as_ref().is_some_and(|health| health.leader_id.is_some());
        (has_leader, status.applied_index, status.leader_id == Some(status.node_id))
    });
    let newest = newest.unwrap_or(&first);

    let mut health = newest.health.clone().unwrap_or_default();
    let mut up = newest.members.len();
    for id in newest.members.iter().map(|member| member.node_id) {
        let Some(node) = nodes.get(&id) else { continue };
        if id != first.node_id && is_down(id, node) {
            up -= 1;
            health.warn_unreachable(id);
        } else if let Err(error) = &node.status {
            health.warn(format!("node {id} did not report its status: {error}"));
        }
    }
    if health.leader_id.is_some() {
        let details = outboxes::details(&client, &health.unhealthy_outbox_namespaces).await;
        health.warnings.extend(details);
    }

    let remedy = remedy::steps(global.namespace(), &newest.members, &health);
    match global.output {
        OutputFormat::Json => print_json(&nodes, &health, &newest.draining_node_ids, &remedy)?,
        OutputFormat::Table => {
            print_health(&health, up, newest.members.len())?;
            print(&newest.cluster_id, global.namespace(), &nodes)?;
            print_archive(&nodes)?;
            print_next_steps(&newest.draining_node_ids, &remedy)?;
        }
    }

    let lost = health.namespaces_at_risk.iter().filter(|namespace| namespace.majority_lost);
    let lost: Vec<_> = lost.map(|namespace| format!("`{}`", namespace.name)).collect();
    anyhow::ensure!(lost.is_empty(), "these namespaces have lost their majority: {}", lost.join(", "));
    Ok(())
}

/// Returns whether a member is not running at its address. A node that refuses the login is running.
fn is_down(id: u64, node: &Node) -> bool {
    match &node.status {
        // A pod that has lost its volume returns at the same address with a new ID.
        Ok(status) => status.node_id != id,
        Err(error) => {
            !matches!(error, Error::Unauthenticated(_) | Error::PermissionDenied(_) | Error::ResourceExhausted(_))
        }
    }
}

/// Prints the verdict and its reasons. `up` counts the members that answered this command.
fn print_health(health: &ClusterHealth, up: usize, members: usize) -> anyhow::Result<()> {
    let leader = health.leader_id.map_or("there is no leader".to_owned(), |id| format!("node {id} is the leader"));
    let members = output::plural(members, "node");
    output::line(format!("{}: {up} of {members} up, and {leader}", health.verdict().name()))?;
    for warning in &health.warnings {
        output::line(format!("  {}", output::escape::value(warning)))?;
    }
    output::line("")?;
    Ok(())
}

/// Prints one line per node, which includes the cluster's health and the affected namespaces that the node votes in.
fn print_json(
    nodes: &BTreeMap<u64, Node>,
    health: &ClusterHealth,
    draining: &[u64],
    remedy: &[String],
) -> anyhow::Result<()> {
    for (id, node) in nodes {
        let at_risk = health.namespaces_at_risk.iter().filter(|namespace| namespace.voter_ids.contains(id));
        let mut value = to_json(*id, node);
        value["health"] = json!(health.verdict().name());
        value["warnings"] = json!(health.warnings);
        value["draining"] = json!(draining.contains(id));
        value["at_risk"] = at_risk.map(at_risk_json).collect();
        value["remedy"] = json!(remedy);
        output::line(value)?;
    }
    Ok(())
}

fn at_risk_json(namespace: &NamespaceAtRisk) -> Value {
    json!({
        "namespace": namespace.name,
        "state": if namespace.majority_lost { "majority_lost" } else { "no_redundancy" },
        "voter_ids": namespace.voter_ids,
        "missing_ids": namespace.missing_ids,
    })
}

fn print_next_steps(draining: &[u64], remedy: &[String]) -> anyhow::Result<()> {
    let draining = draining.iter().map(|id| {
        format!("node {id} is draining; see `dwell cluster moves`, or keep it with `dwell cluster drain {id} --cancel`")
    });
    let draining: Vec<String> = draining.collect();
    for lines in [draining.as_slice(), remedy] {
        if !lines.is_empty() {
            output::line(format!("\n{}", lines.join("\n")))?;
        }
    }
    Ok(())
}

fn print(cluster_id: &str, namespace: &str, nodes: &BTreeMap<u64, Node>) -> anyhow::Result<()> {
    let titles = [
        "node",
        "address",
        "role",
        "term",
        "last index",
        "committed",
        "applied",
        "snapshot",
        "purged",
        "version",
        "format",
        "tzdb",
    ];
    let cluster_id = if cluster_id.is_empty() { "(none yet)" } else { cluster_id };
    output::line(format!("cluster {cluster_id}, replicas of namespace `{namespace}`"))?;
    let mut table = output::table(&titles);
    for (id, node) in nodes {
        let mut row = vec![id.to_string(), node.address.clone(), role(*id, node).to_owned()];
        if let Ok(status) = &node.status {
            let numbers = [
                status.term,
                status.last_log_index,
                status.committed_index,
                status.applied_index,
                status.snapshot_index,
                status.purged_index,
            ];
            row.extend(numbers.iter().map(u64::to_string));
            row.push(status.version.clone());
            row.push(status.command_format.to_string());
            row.push(status.tzdb_version.clone());
        }
        table.add_row(row);
    }
    output::print_table(&table)?;
    for (id, node) in nodes {
        if let Err(Error::Unavailable { cause, .. }) = &node.status {
            output::line(format!("node {id}: {cause}"))?;
        }
    }
    output::line("")?;
    let statuses = nodes.iter().filter_map(|(id, node)| Some((*id, node.status.as_ref().ok()?.disk.as_ref()?)));
    output::print_table(&disk_table(statuses))
}

/// Prints the archive's progress for the namespaces that each node leads, if there is an archive.
fn print_archive(nodes: &BTreeMap<u64, Node>) -> anyhow::Result<()> {
    let mut table = output::table(&["node", "archived until", "lag", "gaps"]);
    for (id, node) in nodes {
        if let Ok(ClusterStatus { archive: Some(archive), .. }) = &node.status {
            let until = archive.recovery_point_ms.map_or("-".to_owned(), format_time_ms);
            table.add_row(vec![id.to_string(), until, format_duration_ms(archive.lag_ms), archive.gaps.to_string()]);
        }
    }
    if table.is_empty() {
        return Ok(());
    }
    output::line("")?;
    output::print_table(&table)
}

fn archive_json(archive: &ArchiveStatus) -> Value {
    let ArchiveStatus { recovery_point_ms, lag_ms, error, gaps } = archive;
    json!({ "recovery_point": recovery_point_ms.map(format_time_ms), "lag_ms": lag_ms, "error": error, "gaps": gaps })
}

fn role(id: u64, node: &Node) -> &'static str {
    match &node.status {
        Err(_) => "unreachable",
        Ok(status) if status.leader_id == Some(id) => "leader",
        Ok(_) if !node.voter => "learner",
        Ok(status) if status.leader_id.is_none() => "no leader",
        Ok(_) => "follower",
    }
}

fn to_json(id: u64, node: &Node) -> Value {
    let mut value = json!({ "node_id": id, "client_address": node.address, "role": role(id, node) });
    match &node.status {
        Ok(status) => {
            add_fields!(value, status => leader_id, term, last_log_index, committed_index, applied_index,
                snapshot_index, purged_index, version, cluster_id, command_format, tzdb_version, build_tzdb_version,
                exhausted, replication_fault);
            value["disk"] = json!(status.disk.as_ref().map(disk_json));
            value["archive"] = json!(status.archive.as_ref().map(archive_json));
        }
        Err(error) => value["error"] = json!(error.to_string()),
    }
    value
}

/// Returns the disk usage, one row per node.
fn disk_table<'a>(nodes: impl Iterator<Item = (u64, &'a DiskSpace)>) -> output::Table {
    let mut table = output::table(&["node", "disk free", "log", "state", "snapshot overhead", "quarantined"]);
    for (id, disk) in nodes {
        let DiskSpace { free_bytes, log_bytes, state_bytes, snapshot_bytes, quarantined_bytes } = *disk;
        let parts = [free_bytes, log_bytes, state_bytes, snapshot_bytes, quarantined_bytes];
        table.add_row(std::iter::once(id.to_string()).chain(parts.map(bytes_text)));
    }
    table
}

fn disk_json(disk: &DiskSpace) -> Value {
    json_fields!(disk => free_bytes, log_bytes, state_bytes, snapshot_bytes, quarantined_bytes)
}
