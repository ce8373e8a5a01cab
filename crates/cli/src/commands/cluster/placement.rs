//! `dwell cluster drain` and `dwell cluster moves`.

use clap::Args;
use dwell_admin::{MoveTimeout, drain};
use dwell_client::{Move, PlacedNode, Placement};
use serde_json::{Value, json};

use crate::arguments::GlobalArguments;
use crate::output::render::{amount_text, nodes_text};
use crate::output::{self, OutputFormat, bytes_text, json_fields};
use crate::time::format_time_ms;

#[derive(Debug, Args)]
pub struct DrainArguments {
    /// ID of the node to drain
    #[arg(value_name = "ID")]
    node_id: u64,
    /// Cancel the drain so that the node accepts replicas again
    #[arg(long)]
    cancel: bool,
    /// Return immediately instead of waiting for the drain to finish
    #[arg(long, conflicts_with = "cancel")]
    no_wait: bool,
}

pub async fn drain(global: &GlobalArguments, arguments: DrainArguments) -> anyhow::Result<()> {
    let DrainArguments { node_id, cancel, no_wait } = arguments;
    let client = global.task_client()?;
    let (replicas, text) = if cancel {
        (client.cancel_drain(node_id).await?, "accepts replicas again".to_owned())
    } else if no_wait {
        let replicas = client.drain_node(node_id).await?;
        (
            replicas,
            format!(
                "is draining ({} left); track progress with `dwell cluster moves`",
                output::plural(replicas, "replica")
            ),
        )
    } else {
        client.drain_node(node_id).await?;
        drain::wait(&client, node_id, &global.output, MoveTimeout::new(global.timeout)).await?;
        (0, "is drained and can be removed; it now hosts only `default`".to_owned())
    };
    let value = json!({ "node_id": node_id, "draining": !cancel, "replicas": replicas });
    output::print(global.output, format!("node {node_id} {text}"), value)
}

pub async fn moves(global: &GlobalArguments) -> anyhow::Result<()> {
    let placement = global.client()?.placement().await?;
    match global.output {
        OutputFormat::Json => output::line(json!({
            "nodes": placement.nodes.iter().map(node_json).collect::<Value>(),
            "moves": placement.moves.iter().map(move_json).collect::<Value>(),
        })),
        OutputFormat::Table => print(&placement),
    }
}

fn print(placement: &Placement) -> anyhow::Result<()> {
    let mut nodes = output::table(&["node", "zone", "state", "replicas", "leaders", "bytes"]);
    for node in &placement.nodes {
        let state = match (node.reachable, node.draining) {
            (true, false) => "up",
            (true, true) => "draining",
            (false, false) => "unreachable",
            (false, true) => "unreachable, draining",
        };
        nodes.add_row([
            node.node_id.to_string(),
            node.zone.clone(),
            state.to_owned(),
            node.replicas.to_string(),
            node.leaders.to_string(),
            bytes_text(node.bytes),
        ]);
    }
    output::print_table(&nodes)?;
    output::line("")?;
    if placement.moves.is_empty() {
        return output::line("no moves in progress");
    }
    let mut moves = output::table(&["namespace", "from", "to", "bytes", "started"]);
    for moved in &placement.moves {
        moves.add_row([
            moved.namespace.clone(),
            nodes_text(&moved.from_node_ids),
            nodes_text(&moved.to_node_ids),
            amount_text(moved.bytes, bytes_text),
            format_time_ms(moved.started_at_ms),
        ]);
    }
    output::print_table(&moves)
}

fn node_json(node: &PlacedNode) -> Value {
    json_fields!(node => node_id, zone, reachable, draining, replicas, leaders, bytes)
}

fn move_json(moved: &Move) -> Value {
    json_fields!(moved => namespace, from_node_ids, to_node_ids, started_at_ms, bytes)
}
