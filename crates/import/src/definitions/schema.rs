//! The JSON schema of a definitions file.

use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

/// The component of the runtime parameters that hold operator policies.
pub const OPERATOR_POLICY: &str = "operator_policy";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct File {
    pub rabbit_version: Option<String>,
    pub rabbitmq_version: Option<String>,
    /// The metadata of the virtual host, if the file was exported from a single one.
    pub metadata: Value,
    pub vhosts: Vec<VirtualHostEntry>,
    pub users: Vec<User>,
    pub permissions: Vec<PermissionEntry>,
    pub topic_permissions: Vec<PermissionEntry>,
    pub parameters: Vec<Parameter>,
    pub policies: Vec<PolicyEntry>,
    pub queues: Vec<Queue>,
    pub exchanges: Vec<Exchange>,
    pub bindings: Vec<BindingEntry>,
}

impl File {
    pub fn is_version_4_or_later(&self) -> bool {
        let version = self.rabbitmq_version.as_ref().or(self.rabbit_version.as_ref());
        version.and_then(|version| version.split('.').next()?.parse::<u32>().ok()).is_some_and(|major| major >= 4)
    }

    /// Returns the default queue type of `vhost`. Its location in the file depends on the version and the exporter.
    pub fn default_queue_type(&self, vhost: &str) -> &str {
        let entry = self.vhosts.iter().find(|entry| entry.name == vhost);
        let metadata = entry.map_or(&self.metadata, |entry| &entry.metadata);
        let kind = metadata["default_queue_type"].as_str().or_else(|| entry?.default_queue_type.as_deref());
        kind.filter(|kind| !matches!(*kind, "" | "undefined")).map_or("classic", short_queue_type)
    }
}

/// Converts a module name such as `rabbit_quorum_queue`, which some versions export, to a value of `x-queue-type`.
pub fn short_queue_type(kind: &str) -> &str {
    kind.trim_start_matches("rabbit_").trim_end_matches("_queue")
}

#[derive(Debug, Deserialize)]
pub struct VirtualHostEntry {
    pub name: String,
    pub default_queue_type: Option<String>,
    #[serde(default)]
    pub metadata: Value,
}

#[derive(Debug, Deserialize)]
pub struct User {
    pub name: String,
    pub password_hash: Option<String>,
    pub password: Option<String>,
    #[serde(default)]
    pub limits: Value,
    #[serde(default)]
    pub tags: Tags,
}

/// A user's tags: a list since RabbitMQ 3.9, and a comma-separated string in earlier versions.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub enum Tags {
    List(Vec<String>),
    Text(String),
}

impl Default for Tags {
    fn default() -> Tags {
        Tags::List(Vec::new())
    }
}

impl Tags {
    pub fn has(&self, tag: &str) -> bool {
        match self {
            Tags::List(tags) => tags.iter().any(|one| one == tag),
            Tags::Text(tags) => tags.split(',').any(|one| one.trim() == tag),
        }
    }
}

/// Deserializes an argument map. Some RabbitMQ versions write a map as a list of pairs.
fn arguments<'de, D: Deserializer<'de>>(from: D) -> Result<Map<String, Value>, D::Error> {
    match Value::deserialize(from)? {
        Value::Object(arguments) => Ok(arguments),
        Value::Null => Ok(Map::new()),
        pairs @ Value::Array(_) => {
            serde_json::from_value::<Vec<(String, Value)>>(pairs).map(Map::from_iter).map_err(serde::de::Error::custom)
        }
        other => Err(serde::de::Error::custom(format!("arguments must be an object, not {other}"))),
    }
}

/// The virtual host that a definition belongs to. It is `None` if the file was exported from a single virtual host.
pub type VirtualHost = Option<String>;

pub fn is_in(vhost: &VirtualHost, wanted: &str) -> bool {
    vhost.as_ref().is_none_or(|vhost| vhost == wanted)
}

#[derive(Debug, Deserialize)]
pub struct PermissionEntry {
    pub user: String,
    pub vhost: VirtualHost,
    #[serde(default)]
    pub configure: String,
    #[serde(default)]
    pub write: String,
    #[serde(default)]
    pub read: String,
}

#[derive(Debug, Deserialize)]
pub struct Parameter {
    pub component: String,
    pub name: String,
    pub vhost: VirtualHost,
    #[serde(default)]
    pub value: Value,
}

#[derive(Debug, Clone, Deserialize)]
pub struct PolicyEntry {
    #[serde(default)]
    pub name: String,
    pub vhost: VirtualHost,
    pub pattern: String,
    #[serde(rename = "apply-to", default)]
    pub apply_to: String,
    #[serde(default)]
    pub priority: i64,
    #[serde(deserialize_with = "arguments")]
    pub definition: Map<String, Value>,
}

#[derive(Debug, Deserialize)]
pub struct Queue {
    pub name: String,
    pub vhost: VirtualHost,
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub durable: Option<bool>,
    #[serde(default)]
    pub auto_delete: bool,
    #[serde(default, deserialize_with = "arguments")]
    pub arguments: Map<String, Value>,
}

#[derive(Debug, Deserialize)]
pub struct Exchange {
    pub name: String,
    pub vhost: VirtualHost,
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(default)]
    pub auto_delete: bool,
    #[serde(default)]
    pub internal: bool,
    #[serde(default, deserialize_with = "arguments")]
    pub arguments: Map<String, Value>,
}

#[derive(Debug, Deserialize)]
pub struct BindingEntry {
    pub source: String,
    pub vhost: VirtualHost,
    pub destination: String,
    pub destination_type: String,
    #[serde(default)]
    pub routing_key: String,
    #[serde(default, deserialize_with = "arguments")]
    pub arguments: Map<String, Value>,
}
