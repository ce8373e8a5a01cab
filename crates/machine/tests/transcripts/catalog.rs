//! Parses the transcript commands for namespaces, and prints the catalog.

use dwell_machine::{
    BootstrapNode, Command, CreateNamespace, DeleteNamespace, DrainNode, FinishDeletion, Machine, NamespaceRecord,
    PlaceNamespace, Quotas, SettleNamespace, UpdateNamespace,
};

use crate::transcripts::script::{Words, number};

/// Parses one of these commands:
///
/// - `create-namespace NAME NODE... [replicas=N] [zones=ZONE,...] [queues=N]`: `replicas` defaults to the node count
/// - `update-namespace NAME [replicas=N] [queues=N] [messages=N] [bytes=N] [connections=N]`, `delete-namespace NAME`
/// - `place GROUP NODE... [epoch=N]`, `settle GROUP [epoch=N]`
/// - `drain NODE [cancel]`
pub fn parse(verb: &str, words: &mut Words) -> Result<Command, String> {
    Ok(match verb {
        "create-namespace" => {
            let name = words.next("namespace")?.into();
            let nodes = words.numbers()?;
            let zones = words.text("zones").map(|zones| zones.split(',').map(str::to_owned).collect());
            Command::CreateNamespace(CreateNamespace {
                partitions: Vec::new(),
                name,
                replicas: words.number("replicas", nodes.len() as u32)?,
                zones: zones.unwrap_or_default(),
                quotas: Quotas { queues: words.number("queues", 0)?, ..Quotas::default() },
                bootstrap_nodes: nodes
                    .into_iter()
                    .map(|node_id| BootstrapNode { node_id, ..BootstrapNode::default() })
                    .collect(),
                origin: 0,
                creator: String::new(),
            })
        }
        "update-namespace" => Command::UpdateNamespace(UpdateNamespace {
            name: words.next("namespace")?.into(),
            replicas: given(words, "replicas")?,
            queues_max: given(words, "queues")?,
            messages_max: given(words, "messages")?,
            bytes_max: given(words, "bytes")?,
            connections_max: given(words, "connections")?,
        }),
        "delete-namespace" => Command::DeleteNamespace(DeleteNamespace { name: words.next("namespace")?.into() }),
        "finish-deletion" => Command::FinishDeletion(FinishDeletion { group_id: number(words.next("group")?)? }),
        "place" => Command::PlaceNamespace(PlaceNamespace {
            group_id: number(words.next("group")?)?,
            epoch: words.number("epoch", 0)?,
            nodes: words.numbers()?,
        }),
        "settle" => Command::SettleNamespace(SettleNamespace {
            group_id: number(words.next("group")?)?,
            epoch: words.number("epoch", 0)?,
        }),
        "drain" => {
            Command::DrainNode(DrainNode { node_id: number(words.next("node")?)?, cancel: words.flag("cancel") })
        }
        verb => return Err(format!("`{verb}` is not a command")),
    })
}

fn given<N: std::str::FromStr>(words: &mut Words, key: &str) -> Result<Option<N>, String> {
    words.text(key).map(|value| number(&value)).transpose()
}

/// Formats a namespace as one line.
pub fn describe(record: &NamespaceRecord) -> String {
    let NamespaceRecord { name, group_id, replicas, zones, quotas, nodes, joining, leaving, epoch, .. } = record;
    let mut parts = vec![format!("{name}: group {group_id}, {replicas} replicas, on {nodes:?}")];
    parts.push(format!("epoch {epoch} since {}", record.placed_at_ms));
    parts.extend(record.is_moving().then(|| format!("joining {joining:?}, leaving {leaving:?}")));
    parts.extend((!zones.is_empty()).then(|| format!("in {}", zones.join(" or "))));
    parts.extend((*quotas != Quotas::default()).then(|| format!("{quotas:?}")));
    parts.join(", ")
}

/// Formats the namespaces, the draining nodes, and each user's read permissions.
pub fn show(machine: &Machine) -> String {
    let catalog = machine.catalog();
    let mut lines: Vec<String> = catalog.namespaces().map(|record| describe(record)).collect();
    lines.extend(catalog.draining().map(|node| format!("node {node} is draining")));
    for user in machine.users(None, usize::MAX) {
        let others = user.namespaces.iter().map(|(namespace, permission)| (namespace.as_str(), permission));
        let all = [("default", &user.permission)].into_iter().chain(others);
        lines.extend(all.map(|(namespace, may)| format!("{} reads `{}` in {namespace}", user.name, may.read)));
    }
    if lines.is_empty() { "nothing\n".to_owned() } else { lines.join("\n") + "\n" }
}
