//! Conversion of a RabbitMQ definitions file to Dwell objects.

mod schema;
mod policies;
mod users;

use std::collections::{BTreeMap, BTreeSet};

use dwell_amqp::codec::{self, Table, TableWriter};
use dwell_amqp::{
    ExchangeFlags, Failure, QueueFlags, RETRY_TYPE, binding_with_arguments, exchange_settings, predeclared,
    queue_settings, queue_signature,
};
use dwell_client::{
    AmqpOverflow, Binding, DeadLetterStrategy, ExchangeKind, ExchangeSettings, Policy, QueueSettings, QueueType,
};
use serde_json::{Map, Value};

pub use self::users::ImportedUser;

use self::schema::{BindingEntry, Exchange, File, OPERATOR_POLICY, Queue, is_in, short_queue_type};

/// The Unix times from 2001 to 2100. An integer in this range may be an exported timestamp.
const LIKELY_TIMESTAMPS: std::ops::Range<i64> = 1_000_000_000..4_102_444_800;

/// The objects to import from one virtual host. Create them in the order in which the fields are declared.
#[derive(Debug, Default)]
pub struct Definitions {
    /// The type of queues that are declared without one. Unspecified means classic.
    pub default_queue_type: QueueType,
    /// The policies and operator policies.
    pub policies: Vec<Policy>,
    /// The name and settings of each exchange.
    pub exchanges: Vec<(String, ExchangeSettings)>,
    /// The queues.
    pub queues: Vec<ImportedQueue>,
    /// The bindings. They may refer to exchanges and queues that the file does not define.
    pub bindings: Vec<Binding>,
    /// The users who are administrators or have permissions in the virtual host.
    pub users: Vec<ImportedUser>,
    /// One warning for each definition that is skipped or will behave differently in Dwell.
    pub warnings: Vec<String>,
    /// The warnings about users, which other virtual hosts may repeat.
    pub user_warnings: Vec<String>,
    /// The warnings about messages that a drain cannot move.
    pub drain_warnings: Vec<String>,
}

/// A queue to import.
#[derive(Debug, Clone, PartialEq)]
pub struct ImportedQueue {
    /// The queue name.
    pub name: String,
    /// The queue's settings as declared by applications, before any policy is applied.
    pub settings: QueueSettings,
}

/// The kind (`queue` or `exchange`) and the name of each skipped object.
type Skipped<'a> = BTreeSet<(&'a str, &'a str)>;

impl Definitions {
    /// Returns the sorted names of the virtual hosts in a definitions file.
    ///
    /// # Errors
    ///
    /// Fails if `text` is not a valid definitions file.
    pub fn vhosts(text: &str) -> Result<Vec<String>, serde_json::Error> {
        let File { vhosts, queues, exchanges, permissions, policies, bindings, .. } = serde_json::from_str(text)?;
        let mut named: BTreeSet<String> = vhosts.into_iter().map(|vhost| vhost.name).collect();
        named.extend(queues.into_iter().filter_map(|queue| queue.vhost));
        named.extend(exchanges.into_iter().filter_map(|exchange| exchange.vhost));
        named.extend(permissions.into_iter().filter_map(|granted| granted.vhost));
        named.extend(policies.into_iter().filter_map(|policy| policy.vhost));
        named.extend(bindings.into_iter().filter_map(|binding| binding.vhost));
        Ok(named.into_iter().collect())
    }

    /// Reads the definitions of one virtual host.
    ///
    /// # Errors
    ///
    /// Fails if `text` is not a valid definitions file.
    pub fn read(text: &str, vhost: &str) -> Result<Definitions, serde_json::Error> {
        let file: File = serde_json::from_str(text)?;
        let mut definitions = Definitions::default();
        let mut skipped = Skipped::new();
        match file.default_queue_type(vhost) {
            "classic" => {}
            "quorum" => definitions.default_queue_type = QueueType::Quorum,
            other => definitions.warn(format!("default queue type {other} is not supported; new queues are classic")),
        }
        definitions.policies = policies::convert(&file, vhost, &mut definitions.warnings)?;
        definitions.add_exchanges(&file, vhost, &mut skipped);
        definitions.add_queues(&file, vhost, &mut skipped);
        definitions.add_bindings(&file, vhost, &skipped);
        definitions.users = users::convert(&file, vhost, &mut definitions.user_warnings);
        for parameter in file.parameters.iter().filter(|it| it.component != OPERATOR_POLICY && is_in(&it.vhost, vhost))
        {
            definitions
                .warn(format!("{} {} skipped: not supported by the import", parameter.component, parameter.name));
        }
        Ok(definitions)
    }

    fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    fn add_exchanges<'a>(&mut self, file: &'a File, vhost: &str, skipped: &mut Skipped<'a>) {
        for exchange in file.exchanges.iter().filter(|exchange| is_in(&exchange.vhost, vhost)) {
            let Exchange { name, kind, arguments, .. } = exchange;
            if name.is_empty() || predeclared(name).is_some() {
                continue;
            }
            if kind == "x-delayed-message" {
                self.drain_warnings.push(format!(
                    "exchange {name}: its delayed messages stay in RabbitMQ, because they cannot be read until they are \
                     due; keep RabbitMQ running until its management API reports 0 `messages_delayed` for the \
                     exchange, and forward them with a shovel or drain again"
                ));
            }
            let flags = ExchangeFlags { durable: true, auto_delete: exchange.auto_delete, internal: exchange.internal };
            match exchange_settings(name, kind, flags, &to_table(arguments)).map_err(|it| it.in_vhost(vhost)) {
                Ok(settings) => {
                    if settings.kind() == ExchangeKind::ConsistentHash {
                        self.warn(format!("exchange {name}: a key may hash to a different queue than in RabbitMQ"));
                    }
                    self.exchanges.push((name.clone(), settings));
                }
                Err(Failure { reason, .. }) => {
                    self.warn(format!("exchange {name} skipped: {reason}"));
                    skipped.insert(("exchange", name.as_str()));
                }
            }
        }
    }

    fn add_queues<'a>(&mut self, file: &'a File, vhost: &str, skipped: &mut Skipped<'a>) {
        let default_type = file.default_queue_type(vhost);
        for queue in file.queues.iter().filter(|queue| is_in(&queue.vhost, vhost)) {
            match declared_settings(queue, default_type).map_err(|it| it.in_vhost(vhost)) {
                Ok(settings) => {
                    if let Some(argument) = ignored_by_rabbitmq(&settings) {
                        self.warn(format!("queue {}: Dwell honors {argument}, which RabbitMQ ignores", queue.name));
                    }
                    self.queues.push(ImportedQueue { name: queue.name.clone(), settings });
                }
                Err(Failure { reason, .. }) => {
                    self.warn(format!("queue {} skipped: {reason}", queue.name));
                    skipped.insert(("queue", queue.name.as_str()));
                }
            }
            if queue.arguments.contains_key("x-message-deduplication") {
                self.warn(format!("queue {}: the plugin argument `x-message-deduplication` is ignored", queue.name));
            }
        }
        let mut options = self.queues.iter().filter_map(|queue| queue.settings.values().amqp);
        if file.is_version_4_or_later() && options.any(|amqp| amqp.queue_type() == QueueType::Quorum) {
            self.warn("quorum queues follow RabbitMQ 3.13, so they ignore message priorities".to_owned());
        }
    }

    fn add_bindings(&mut self, file: &File, vhost: &str, skipped: &Skipped<'_>) {
        let mut kinds: BTreeMap<_, _> = self.exchanges.iter().map(|(name, it)| (name.clone(), it.kind())).collect();
        // The bindings of the default exchange are implicit.
        for entry in file.bindings.iter().filter(|entry| is_in(&entry.vhost, vhost) && !entry.source.is_empty()) {
            let BindingEntry { source, destination, destination_type, routing_key, .. } = entry;
            let subject = format!("binding from {source} to {destination}");
            let ends = [("exchange", source.as_str()), (destination_type.as_str(), destination.as_str())];
            if let Some((kind, name)) = ends.iter().find(|end| skipped.contains(*end)) {
                self.warn(format!("{subject} skipped: {kind} {name} is skipped"));
                continue;
            }
            for (_, name) in ends.into_iter().filter(|(kind, _)| *kind == "exchange") {
                if let Some(settings) = predeclared(name)
                    && kinds.insert(name.to_owned(), settings.kind()).is_none()
                {
                    self.exchanges.push((name.to_owned(), settings));
                }
            }
            if kinds.get(source).is_none_or(|kind| *kind == ExchangeKind::Headers) {
                self.warn_of_lossy_arguments(&subject, &entry.arguments);
            }
            let binding = match destination_type.as_str() {
                "queue" => Binding::to_queue(source, destination),
                _ => Binding::to_exchange(source, destination),
            };
            match binding_with_arguments(binding, routing_key.clone(), &to_table(&entry.arguments)) {
                Ok(binding) => self.bindings.push(binding),
                Err(Failure { reason, .. }) => self.warn(format!("{subject} skipped: {reason}")),
            }
        }
    }

    /// Warns of binding arguments that RabbitMQ's export may have changed. The file cannot tell whether it did.
    fn warn_of_lossy_arguments(&mut self, subject: &str, arguments: &Map<String, Value>) {
        for (name, value) in arguments {
            let (original, remedy) = if value.as_str() == Some("undefined") {
                ("an argument without a value", "replace it with null in the file")
            } else if value.is_f64() {
                ("a decimal", "bind again from the application")
            } else if value.as_i64().is_some_and(|value| LIKELY_TIMESTAMPS.contains(&value)) {
                ("a timestamp", "bind again from the application")
            } else {
                continue;
            };
            self.warn(format!(
                "{subject}: argument `{name}` is {value}, which may be RabbitMQ's export of {original}; if so, the \
                 binding no longer matches the same messages: {remedy}"
            ));
        }
    }
}

/// Describes an argument of a quorum queue that has an effect only in Dwell.
fn ignored_by_rabbitmq(settings: &QueueSettings) -> Option<&'static str> {
    let amqp = settings.values().amqp.filter(|amqp| amqp.queue_type() == QueueType::Quorum)?;
    match (amqp.overflow(), settings.values().dead_letter_strategy()) {
        (AmqpOverflow::RejectPublishDlx, _) => Some("`reject-publish-dlx` on a quorum queue"),
        (AmqpOverflow::Unspecified | AmqpOverflow::DropHead, DeadLetterStrategy::AtLeastOnce) => {
            Some("`at-least-once` without `reject-publish`")
        }
        _ => None,
    }
}

/// Converts a queue definition. The type is always made explicit, because the queue may predate the default type.
fn declared_settings(queue: &Queue, default_type: &str) -> Result<QueueSettings, Failure> {
    let flags = QueueFlags { durable: queue.durable.unwrap_or(true), exclusive: false, auto_delete: queue.auto_delete };
    let default_type = if flags.durable && !flags.auto_delete { default_type } else { "classic" };
    let argument = queue.arguments.get("x-queue-type").and_then(Value::as_str);
    let kind = argument.filter(|kind| !matches!(*kind, "" | "undefined")).or(queue.kind.as_deref());
    let mut arguments = queue.arguments.clone();
    arguments.insert("x-queue-type".to_owned(), kind.map_or(default_type, short_queue_type).into());
    let table = to_table(&arguments);
    let settings = queue_settings(&queue.name, flags, &table)?;
    // The retry type is stored only in the signature. Other queues have no signature, so that they accept any flags.
    Ok(if arguments.contains_key(RETRY_TYPE) {
        settings.declared_with(queue_signature(flags, &table))
    } else {
        settings
    })
}

fn to_table(arguments: &Map<String, Value>) -> Table {
    let mut table = TableWriter::default();
    arguments.iter().for_each(|(name, value)| table.value(name, &to_field_value(value)));
    table.finish()
}

fn to_field_value(value: &Value) -> codec::Value {
    match value {
        Value::Null => codec::Value::Nothing,
        Value::Bool(value) => codec::Value::Bool(*value),
        Value::Number(number) => match number.as_i64() {
            Some(value) => codec::Value::Integer(value),
            None => codec::Value::Float(number.as_f64().unwrap_or_default()),
        },
        Value::String(text) => codec::Value::Text(text.clone().into()),
        Value::Array(items) => codec::Value::List(items.iter().map(to_field_value).collect()),
        Value::Object(entries) => codec::Value::Table(to_table(entries)),
    }
}

#[cfg(test)]
mod tests {
    use dwell_client::Permission;
    use serde_json::json;

    use super::*;

    /// An excerpt of a definitions file exported by RabbitMQ 3.10.8.
    const EXPORTED: &str = include_str!("definitions/exported.json");

    fn read() -> Definitions {
        Definitions::read(EXPORTED, "/").unwrap()
    }

    #[test]
    fn policies_are_kept_separate_from_declared_settings() {
        let Definitions { queues, policies, .. } = read();
        let mail = queues.iter().find(|queue| queue.name == "mail").unwrap().settings.values();
        assert_eq!((mail.priority_max, mail.messages_max), (Some(5), 0));
        assert_eq!(policies[0].settings.as_ref().unwrap().messages_max, Some(1000));
    }

    #[test]
    fn virtual_hosts_are_listed() {
        assert_eq!(Definitions::vhosts(EXPORTED).unwrap(), ["/", "other"]);
    }

    #[test]
    fn skipped_definitions_are_reported() {
        let Definitions { queues, exchanges, bindings, warnings, user_warnings, .. } = read();
        let warnings = [warnings, user_warnings].concat();
        assert!(queues.iter().all(|queue| queue.name != "events"));
        let names: Vec<&str> = exchanges.iter().map(|(name, _)| &**name).collect();
        assert_eq!(names, ["orders", "lost", "amq.headers", "amq.topic"]);
        assert_eq!(bindings.len(), 5);
        for expected in ["queue events skipped", "user guest skipped"] {
            assert!(warnings.iter().any(|warning| warning.contains(expected)), "{warnings:#?}");
        }
    }

    #[test]
    fn users_keep_passwords_and_permissions() {
        let [ada] = &read().users[..] else { panic!("expected exactly one user") };
        assert!(ada.administrator && ada.password_hash.len() == 48);
        let permission = Permission {
            configure: "orders-.*".into(),
            write: ".*".into(),
            read: ".*(?:billing|mail).*".into(),
            recall: ".*(?:billing|mail).*".into(),
            ..Permission::default()
        };
        assert_eq!(ada.permission, permission);
    }

    #[test]
    fn default_queue_type_applies_to_compatible_queues_without_a_type() {
        let file = json!({
            "vhosts": [{ "name": "/", "metadata": { "default_queue_type": "quorum" } }],
            "queues": [
                { "name": "plain", "arguments": [] },
                { "name": "older", "type": "classic", "arguments": null },
                { "name": "transient", "durable": false },
            ],
        });
        let Definitions { default_queue_type, queues, .. } = Definitions::read(&file.to_string(), "/").unwrap();
        let types: Vec<_> = queues.iter().map(|queue| queue.settings.values().amqp.unwrap().queue_type()).collect();
        assert_eq!(default_queue_type, QueueType::Quorum);
        assert_eq!(types, [QueueType::Quorum, QueueType::Classic, QueueType::Classic]);
    }

    #[test]
    fn binding_warnings_name_the_cause() {
        let warnings = |source: &str, queue: &str, value: Value| {
            let binding = json!({ "source": source, "destination": queue, "destination_type": "queue", "arguments": { "a": value } });
            let file = json!({ "queues": [{ "name": "log", "type": "stream" }], "bindings": [binding] });
            Definitions::read(&file.to_string(), "/").unwrap().warnings[1..].concat()
        };
        assert!(warnings("amq.topic", "log", json!(5)).ends_with("queue log is skipped"));
        assert!(warnings("amq.match", "q", json!("undefined")).contains("without a value"));
        assert!(warnings("amq.match", "q", json!(2.1999)).contains("decimal"));
        assert!(warnings("amq.match", "q", json!(1_700_000_000)).contains("timestamp"));
        assert_eq!([warnings("amq.match", "q", json!(5)), warnings("amq.topic", "q", json!("undefined"))], ["", ""]);
    }
}
