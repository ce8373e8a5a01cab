//! `dwell cluster scrub`: verifies stored checksums. Nodes are checked in parallel, and the replicas on each node are
//! checked one at a time.

use std::time::{Duration, Instant};

use dwell_client::{Client, DEFAULT_NAMESPACE, Member, ScrubProgress};
use futures::future::try_join_all;
use serde_json::json;

use crate::arguments::GlobalArguments;
use crate::output::{self, OutputFormat, bytes_text};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub async fn run(global: &GlobalArguments, node_id: Option<u64>) -> anyhow::Result<()> {
    let client = global.without_namespace().client()?;
    let mut members = client.discover().await?.members;
    members.retain(|member| node_id.is_none_or(|id| id == member.node_id));
    let mut namespaces = match global.named_namespace() {
        Some(name) => client.groups_of(name).await?,
        None => client.list_groups().await?,
    };
    // Check the `default` namespace last, because the node restarts if that namespace is corrupt.
    namespaces.sort_by_key(|namespace| namespace.name == DEFAULT_NAMESPACE);
    let nodes = members.iter().map(async |member| {
        let mut results = Vec::new();
        for namespace in namespaces.iter().filter(|namespace| namespace.node_ids.contains(&member.node_id)) {
            results.push(scrub_replica(&client, member, &namespace.name, global.output).await?);
        }
        anyhow::Ok(results)
    });
    let results = try_join_all(nodes).await?.concat();
    anyhow::ensure!(
        !results.is_empty(),
        "no replica matches the given node and namespace; `dwell namespace list` shows which nodes host each namespace"
    );
    let failed = results.iter().filter(|is_clean| !**is_clean).count();
    anyhow::ensure!(
        failed == 0,
        "{failed} of {} had corruption or could not be verified",
        output::plural(results.len(), "replica")
    );
    Ok(())
}

/// Verifies the checksums of one replica and prints the result. Returns `true` if the replica is intact.
async fn scrub_replica(
    client: &Client,
    member: &Member,
    namespace: &str,
    format: OutputFormat,
) -> anyhow::Result<bool> {
    let replica = format!("node {}, namespace `{namespace}`", member.node_id);
    let mut next_report = Instant::now();
    let on_progress = |progress: &ScrubProgress| {
        if Instant::now() >= next_report {
            next_report = Instant::now() + PROGRESS_INTERVAL;
            output::notice(format, &format!("{replica}: {}", progress_text(progress)));
        }
    };
    let result = client.with_namespace(namespace).scrub(&member.client_address, on_progress).await;
    let (outcome, detail) = match &result {
        Ok(done) if done.corruption.is_empty() => ("clean", progress_text(done)),
        Ok(done) => (if done.repaired { "repaired" } else { "corrupt" }, done.corruption.clone()),
        Err(error) => ("failed", error.to_string()),
    };
    let done = result.ok();
    let value = json!({
        "node_id": member.node_id,
        "namespace": namespace,
        "outcome": outcome,
        "detail": detail,
        "file_bytes": done.as_ref().map(|done| done.file_bytes_done),
        "log_entries": done.as_ref().map(|done| done.log_entries_done),
    });
    output::print(format, format!("{replica}: {outcome} ({detail})"), value)?;
    Ok(done.is_some_and(|done| done.corruption.is_empty()))
}

fn progress_text(progress: &ScrubProgress) -> String {
    let done = bytes_text(progress.file_bytes_done);
    let total = bytes_text(progress.file_bytes_total);
    format!(
        "verified {done} of {total} in files, {} of {} log entries",
        progress.log_entries_done, progress.log_entries_total
    )
}
