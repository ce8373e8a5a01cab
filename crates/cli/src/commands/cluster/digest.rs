//! `dwell cluster digest`: compares the state of all replicas.

use dwell_client::{ClusterDigest, NodeDigest};
use serde_json::{Value, json};

use crate::arguments::GlobalArguments;
use crate::output::{self, OutputFormat, add_fields};

pub async fn run(global: &GlobalArguments) -> anyhow::Result<()> {
    let digest = global.client()?.digest().await?;
    match global.output {
        OutputFormat::Json => digest.nodes.iter().try_for_each(|node| output::line(digest_json(digest.index, node)))?,
        OutputFormat::Table => print_digest(&digest)?,
    }
    let missing = digest.nodes.iter().filter(|node| node.result.is_err());
    let missing: Vec<_> = missing.map(|node| format!("node {}", node.member.node_id)).collect();
    anyhow::ensure!(missing.is_empty(), "cannot compare all replicas: received no digest from {}", missing.join(", "));
    anyhow::ensure!(digest.is_equal(), "the replicas have diverged: their digests differ at index {}", digest.index);
    Ok(())
}

fn print_digest(digest: &ClusterDigest) -> anyhow::Result<()> {
    let mut table = output::table(&["node", "index", "digest", "rows", "bytes"]);
    for node in &digest.nodes {
        let id = node.member.node_id.to_string();
        table.add_row(match &node.result {
            Ok(answer) => vec![
                id,
                answer.index.to_string(),
                output::hex(&answer.digest),
                answer.rows.to_string(),
                answer.row_bytes.to_string(),
            ],
            Err(error) => vec![id, digest.index.to_string(), error.to_string()],
        });
    }
    output::print_table(&table)
}

fn digest_json(index: u64, node: &NodeDigest) -> Value {
    let mut value = json!({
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
