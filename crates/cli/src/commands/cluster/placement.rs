//! What the nodes hold of the namespaces, and taking it away from one.

use clap::Args;
use dwell_client::{PlacedNode, Placement};
use serde_json::{Value, json};

use crate::arguments::{GlobalArguments, Output};
use crate::emptying;
use crate::move_timeout::MoveTimeout;
use crate::output::{self, bytes_text};
use crate::render::{amount_text, move_json, nodes_text};
use crate::times::show_ms;

#[derive(Debug, Args)]
pub struct DrainArguments {
    /// The node's number
    #[arg(value_name = "ID")]
    node_id: u64,
    /// Let it take replicas again
    #[arg(long)]
    cancel: bool,
    /// Do not wait until it holds none
    #[arg(long, conflicts_with = "cancel")]
    no_wait: bool,
}

pub async fn drain(global: &GlobalArguments, arguments: DrainArguments) -> anyhow::Result<()> {
    let DrainArguments { node_id, cancel, no_wait } = arguments;
    let client = global.streaming_client()?;
    let (replicas, text) = if cancel {
        (client.cancel_drain(node_id).await?, "takes replicas again".to_owned())
    } else if no_wait {
        let replicas = client.drain_node(node_id).await?;
        (
            replicas,
            format!("is being drained, and holds {replicas} replicas: `dwell cluster moves` shows how far it is"),
        )
    } else {
        client.drain_node(node_id).await?;
        emptying::wait(&client, node_id, global.output, MoveTimeout::new(global.timeout)).await?;
        (0, "is drained: it holds `default` alone, and can be removed".to_owned())
    };
    let value = json!({ "node_id": node_id, "draining": !cancel, "replicas": replicas });
    output::say(global.output, format!("node {node_id} {text}"), value)
}

pub async fn moves(global: &GlobalArguments) -> anyhow::Result<()> {
    let placement = global.client()?.placement().await?;
    match global.output {
        Output::Json => output::line(json!({
            "nodes": placement.nodes.iter().map(node_json).collect::<Value>(),
            "moves": placement.moves.iter().map(move_json).collect::<Value>(),
        })),
        Output::Table => print(&placement),
    }
}

fn print(placement: &Placement) -> anyhow::Result<()> {
    let mut nodes = output::table(&["node", "zone", "state", "replicas", "leaders", "bytes"]);
    for node in &placement.nodes {
        let state = match (node.answers, node.draining) {
            (true, false) => "up",
            (true, true) => "draining",
            (false, false) => "silent",
            (false, true) => "silent, draining",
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
        return output::line("nothing is being moved");
    }
    let mut moves = output::table(&["namespace", "from", "to", "bytes", "since"]);
    for moved in &placement.moves {
        moves.add_row([
            moved.namespace.clone(),
            nodes_text(&moved.from_node_ids),
            nodes_text(&moved.to_node_ids),
            amount_text(moved.bytes, bytes_text),
            show_ms(moved.began_at_ms),
        ]);
    }
    output::print_table(&moves)
}

fn node_json(node: &PlacedNode) -> Value {
    json!({
        "node_id": node.node_id,
        "zone": node.zone,
        "answers": node.answers,
        "draining": node.draining,
        "replicas": node.replicas,
        "leaders": node.leaders,
        "bytes": node.bytes,
    })
}
