//! `dwell cluster digest`: compares the state of all replicas.

use dwell_client::{ClusterDigest, Consistency, IncompleteReads, Namespace, NodeDigest};
use serde_json::{Value, json};

use crate::arguments::GlobalArguments;
use crate::output::{self, OutputFormat, add_fields};

/// Compares each Raft group in turn, and fails at the end if any has diverged or could not be compared.
pub async fn run(global: &GlobalArguments) -> anyhow::Result<()> {
    let client = global.without_namespace().client()?;
    // A namespace's groups never change, so any replica of `default` may list them, even a diverged one or one without a
    // leader.
    let lenient = client.with_consistency(Consistency::Stale).allow_incomplete(&IncompleteReads::default());
    let groups = match global.named_namespace() {
        Some(name) => lenient.groups_of(name).await?,
        None => client.list_groups().await?,
    };

    let mut table = output::table(&["namespace", "node", "index", "digest", "rows", "bytes"]);
    let mut problems = Vec::new();
    for Namespace { name, .. } in groups.iter().filter(|group| !group.deleting) {
        let digest = match client.with_namespace(name).digest().await {
            Ok(digest) => digest,
            Err(error) => {
                problems.push(format!("cannot compare the replicas of `{name}`: {error}"));
                continue;
            }
        };
        for node in &digest.nodes {
            match global.output {
                OutputFormat::Json => output::line(digest_json(name, digest.index, node))?,
                OutputFormat::Table => _ = table.add_row(digest_row(name, digest.index, node)),
            }
        }
        problems.extend(problem(name, &digest));
    }

    if global.output == OutputFormat::Table {
        output::print_table(&table)?;
    }
    anyhow::ensure!(problems.is_empty(), "{}", problems.join("; "));
    Ok(())
}

/// Returns why a digest does not show that all replicas are equal, if it does not.
fn problem(namespace: &str, digest: &ClusterDigest) -> Option<String> {
    let missing = digest.nodes.iter().filter(|node| node.result.is_err());
    let missing: Vec<_> = missing.map(|node| format!("node {}", node.member.node_id)).collect();
    if !missing.is_empty() {
        return Some(format!(
            "cannot compare all replicas of `{namespace}`: received no digest from {}",
            missing.join(", ")
        ));
    }
    let diverged =
        || format!("the replicas of `{namespace}` have diverged: their digests differ at index {}", digest.index);
    (!digest.is_equal()).then(diverged)
}

fn digest_row(namespace: &str, index: u64, node: &NodeDigest) -> Vec<String> {
    let mut row = vec![namespace.to_owned(), node.member.node_id.to_string()];
    match &node.result {
        Ok(answer) => row.extend([
            answer.index.to_string(),
            output::hex(&answer.digest),
            answer.rows.to_string(),
            answer.row_bytes.to_string(),
        ]),
        Err(error) => row.extend([index.to_string(), error.to_string()]),
    }
    row
}

fn digest_json(namespace: &str, index: u64, node: &NodeDigest) -> Value {
    let mut value = json!({
        "namespace": namespace,
        "node_id": node.member.node_id,
        "client_address": node.member.client_address,
        "index": index,
    });
    match &node.result {
        Ok(answer) => {
            add_fields!(value, answer => rows, row_bytes);
            value["digest"] = json!(output::hex(&answer.digest));
        }
        Err(error) => value["error"] = json!(error.to_string()),
    }
    value
}
