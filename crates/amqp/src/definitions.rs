//! What RabbitMQ's tools export, a file of definitions, and what it comes to here.

use std::collections::BTreeSet;

use dwell_client::{Binding, ExchangeSettings, Permission, QueueSettings};
use fancy_regex::Regex;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

use crate::arguments::{ExchangeFlags, QueueFlags, exchange_settings, predeclared, queue_settings, with_arguments};
use crate::codec::{self, Table, TableWriter};
use crate::failure::{Failure, in_vhost};

/// What to make of a virtual host, in this order.
#[derive(Debug, Default)]
pub struct Definitions {
    /// By their names.
    pub exchanges: Vec<(String, ExchangeSettings)>,
    /// The queues.
    pub queues: Vec<ImportedQueue>,
    /// Of and to what is above.
    pub bindings: Vec<Binding>,
    /// Those who may do something there.
    pub users: Vec<ImportedUser>,
    /// What is not taken over, or will be otherwise: a sentence each.
    pub remarks: Vec<String>,
}

/// A queue.
#[derive(Debug, Clone, PartialEq)]
pub struct ImportedQueue {
    /// Its name.
    pub name: String,
    /// As programs declare it.
    pub settings: QueueSettings,
    /// What the policy for it says besides: to be updated, so that programs can declare it as they do.
    pub policy: Option<QueueSettings>,
    /// It goes with its last consumer.
    pub auto_delete: bool,
}

/// A user.
#[derive(Debug, Clone, PartialEq)]
pub struct ImportedUser {
    /// Its name.
    pub name: String,
    /// What proves its password. Empty: see `password`.
    pub password_hash: String,
    /// The password itself, which files written by hand may have. Empty: it has none.
    pub password: String,
    /// May change the cluster and the users.
    pub administrator: bool,
    /// What it may do.
    pub permission: Permission,
}

/// Everybody knows the password of this one, which RabbitMQ lets in from its own machine alone.
const GUEST: &str = "guest";
/// How RabbitMQ hashes passwords unless it is told otherwise.
const SHA_256: &str = "rabbit_password_hashing_sha256";
/// What policies say to queues that means something here; arguments have the same names with `x-` before them.
const QUEUE_POLICIES: [&str; 9] = [
    "message-ttl",
    "expires",
    "max-length",
    "max-length-bytes",
    "overflow",
    "dead-letter-exchange",
    "dead-letter-routing-key",
    "delivery-limit",
    "consumer-timeout",
];
/// Those that RabbitMQ heeds for quorum queues alone.
const OF_QUORUM_QUEUES: [&str; 2] = ["delivery-limit", "consumer-timeout"];
/// The same for exchanges, whose argument has this name, too.
const ALTERNATE: &str = "alternate-exchange";
/// How policies begin that say where RabbitMQ keeps copies, and in which form: here each member has one.
const PLACEMENT: [&str; 6] = ["ha-", "queue-", "initial-", "target-", "dead-letter-strategy", "max-in-memory-"];

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct File {
    vhosts: Vec<Named>,
    users: Vec<User>,
    permissions: Vec<Granted>,
    topic_permissions: Vec<Granted>,
    parameters: Vec<Parameter>,
    policies: Vec<Policy>,
    queues: Vec<Queue>,
    exchanges: Vec<Exchange>,
    bindings: Vec<BindingEntry>,
}

#[derive(Debug, Deserialize)]
struct Named {
    name: String,
}

#[derive(Debug, Deserialize)]
struct User {
    name: String,
    password_hash: Option<String>,
    password: Option<String>,
    hashing_algorithm: Option<String>,
    #[serde(default)]
    tags: Tags,
}

/// Since 3.9 a list, and before that a text with commas.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Tags {
    List(Vec<String>),
    Text(String),
}

impl Default for Tags {
    fn default() -> Tags {
        Tags::List(Vec::new())
    }
}

impl Tags {
    fn has(&self, tag: &str) -> bool {
        match self {
            Tags::List(tags) => tags.iter().any(|one| one == tag),
            Tags::Text(tags) => tags.split(',').any(|one| one.trim() == tag),
        }
    }
}

/// Where there are none, some versions write an empty list.
fn arguments<'de, D: Deserializer<'de>>(from: D) -> Result<Map<String, Value>, D::Error> {
    match Value::deserialize(from)? {
        Value::Object(arguments) => Ok(arguments),
        Value::Null => Ok(Map::new()),
        Value::Array(none) if none.is_empty() => Ok(Map::new()),
        other => Err(serde::de::Error::custom(format!("arguments must be an object, not {other}"))),
    }
}

/// Exports of a single virtual host do not name it.
type VirtualHost = Option<String>;

#[derive(Debug, Deserialize)]
struct Granted {
    user: String,
    vhost: VirtualHost,
    #[serde(default)]
    configure: String,
    #[serde(default)]
    write: String,
    #[serde(default)]
    read: String,
}

#[derive(Debug, Deserialize)]
struct Parameter {
    component: String,
    name: String,
    vhost: VirtualHost,
}

#[derive(Debug, Deserialize)]
struct Policy {
    name: String,
    vhost: VirtualHost,
    pattern: String,
    #[serde(rename = "apply-to", default)]
    apply_to: String,
    #[serde(default)]
    priority: i64,
    definition: Map<String, Value>,
}

#[derive(Debug, Deserialize)]
struct Queue {
    name: String,
    vhost: VirtualHost,
    #[serde(default)]
    auto_delete: bool,
    #[serde(default, deserialize_with = "arguments")]
    arguments: Map<String, Value>,
}

#[derive(Debug, Deserialize)]
struct Exchange {
    name: String,
    vhost: VirtualHost,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    auto_delete: bool,
    #[serde(default)]
    internal: bool,
    #[serde(default, deserialize_with = "arguments")]
    arguments: Map<String, Value>,
}

#[derive(Debug, Deserialize)]
struct BindingEntry {
    source: String,
    vhost: VirtualHost,
    destination: String,
    destination_type: String,
    #[serde(default)]
    routing_key: String,
    #[serde(default, deserialize_with = "arguments")]
    arguments: Map<String, Value>,
}

impl Definitions {
    /// The virtual hosts that a file names, in order. Errors: the text is no such file.
    pub fn vhosts(text: &str) -> Result<Vec<String>, serde_json::Error> {
        let File { vhosts, queues, exchanges, permissions, .. } = serde_json::from_str(text)?;
        let mut named: BTreeSet<String> = vhosts.into_iter().map(|vhost| vhost.name).collect();
        named.extend(queues.into_iter().filter_map(|queue| queue.vhost));
        named.extend(exchanges.into_iter().filter_map(|exchange| exchange.vhost));
        named.extend(permissions.into_iter().filter_map(|granted| granted.vhost));
        Ok(named.into_iter().collect())
    }

    /// Of one virtual host. Errors: the text is no such file.
    pub fn read(text: &str, vhost: &str) -> Result<Definitions, serde_json::Error> {
        let file: File = serde_json::from_str(text)?;
        let mut definitions = Definitions::default();
        let policies = definitions.policies(&file.policies, vhost);
        definitions.add_exchanges(&file, vhost, &policies);
        definitions.add_queues(&file, vhost, &policies);
        definitions.add_bindings(&file, vhost);
        definitions.add_users(&file, vhost);
        definitions.remark_others(&file, vhost);
        definitions.remarks.iter_mut().for_each(|remark| *remark = in_vhost(remark, vhost));
        Ok(definitions)
    }

    fn remark(&mut self, remark: impl Into<String>) {
        self.remarks.push(remark.into());
    }

    /// Those that can apply, the first one first. One whose pattern is not understood may be the one that holds: then none does.
    fn policies<'a>(&mut self, policies: &'a [Policy], vhost: &str) -> Policies<'a> {
        let mut applying = Vec::new();
        for policy in policies.iter().filter(|policy| is_in(&policy.vhost, vhost)) {
            let meant = |key: &str| QUEUE_POLICIES.contains(&key) || key == ALTERNATE || is_placement(key);
            for key in policy.definition.keys().filter(|key| !meant(key)) {
                self.remark(format!("policy {}: nothing here is like its {key}", policy.name));
            }
            let pattern = Regex::new(&policy.pattern).ok();
            if pattern.is_none() {
                let Policy { name, pattern, .. } = policy;
                self.remark(format!("policy {name}, and those of a lower priority: {pattern} is not understood"));
            }
            applying.push((pattern, policy));
        }
        applying.sort_by_key(|(_, policy)| std::cmp::Reverse(policy.priority));
        applying
    }

    fn add_exchanges(&mut self, file: &File, vhost: &str, policies: &Policies) {
        for exchange in file.exchanges.iter().filter(|exchange| is_in(&exchange.vhost, vhost)) {
            let Exchange { name, kind, arguments, .. } = exchange;
            if predeclared(name).is_some() {
                continue;
            }
            let policy = policy_of(policies, name, &["exchanges"]);
            if !arguments.contains_key(ALTERNATE)
                && let Some(alternate) = policy.and_then(|policy| policy.definition.get(ALTERNATE))
            {
                // Programs that declare it could not any more.
                self.remark(format!(
                    "exchange {name}: does not send on to {alternate} what it routes nowhere: declare it so"
                ));
            }
            let flags = ExchangeFlags { durable: true, auto_delete: exchange.auto_delete, internal: exchange.internal };
            match exchange_settings(name, kind, flags, &table_of(arguments)) {
                Ok(settings) => self.exchanges.push((name.clone(), settings)),
                Err(Failure { reason, .. }) => self.remark(format!("exchange {name} is left out: {reason}")),
            }
        }
    }

    fn add_queues(&mut self, file: &File, vhost: &str, policies: &Policies) {
        for queue in file.queues.iter().filter(|queue| is_in(&queue.vhost, vhost)) {
            match imported(queue, policies) {
                Ok((queue, remark)) => {
                    self.queues.push(queue);
                    self.remarks.extend(remark);
                }
                Err(Failure { reason, .. }) => self.remark(format!("queue {} is left out: {reason}", queue.name)),
            }
        }
    }

    fn add_bindings(&mut self, file: &File, vhost: &str) {
        let queues: BTreeSet<String> = self.queues.iter().map(|queue| queue.name.clone()).collect();
        let mut exchanges: BTreeSet<String> = self.exchanges.iter().map(|(name, _)| name.clone()).collect();
        for binding in file.bindings.iter().filter(|binding| is_in(&binding.vhost, vhost)) {
            let BindingEntry { source, destination, routing_key, arguments, .. } = binding;
            let to_queue = binding.destination_type == "queue";
            let ends = if to_queue { vec![source] } else { vec![source, destination] };
            for end in ends {
                if let Some(settings) = predeclared(end)
                    && exchanges.insert(end.clone())
                {
                    self.exchanges.push((end.clone(), settings));
                }
            }
            let place = format!("binding of {source} to {destination}");
            let is_there = if to_queue { queues.contains(destination) } else { exchanges.contains(destination) };
            if !exchanges.contains(source) || !is_there {
                let reason = "the file does not have both; RabbitMQ's exports leave internal exchanges out";
                self.remark(format!("{place} is left out: {reason}"));
                continue;
            }
            let bound = match to_queue {
                true => Binding::to_queue(source, destination),
                false => Binding::to_exchange(source, destination),
            };
            match with_arguments(bound, routing_key.clone(), &table_of(arguments)) {
                Ok(binding) => self.bindings.push(binding),
                Err(Failure { reason, .. }) => self.remark(format!("{place} is left out: {reason}")),
            }
        }
    }

    fn add_users(&mut self, file: &File, vhost: &str) {
        for user in &file.users {
            let User { name, password_hash, password, hashing_algorithm, tags } = user;
            let (password_hash, hashing_algorithm) =
                (password_hash.as_deref().unwrap_or_default(), hashing_algorithm.as_deref().unwrap_or_default());
            let granted = file.permissions.iter().find(|granted| granted.user == *name && is_in(&granted.vhost, vhost));
            let administrator = tags.has("administrator");
            if name == GUEST {
                self.remark("user guest is left out: everybody knows its password");
                continue;
            }
            if granted.is_none() && !administrator {
                // Otherwise it comes with another virtual host.
                if file.permissions.iter().all(|granted| granted.user != *name) {
                    self.remark(format!("user {name} is left out: it may do nothing"));
                }
                continue;
            }
            let is_known = password_hash.is_empty() || hashing_algorithm.is_empty() || hashing_algorithm == SHA_256;
            if !is_known {
                self.remark(format!("user {name}: needs a new password: this one is hashed by {hashing_algorithm}"));
            }
            let permission = granted.map(permission_of).unwrap_or_default();
            let password_hash = if is_known { password_hash.to_owned() } else { String::new() };
            let password = password.clone().unwrap_or_default();
            self.users.push(ImportedUser { name: name.clone(), password_hash, password, administrator, permission });
        }
        for granted in file.topic_permissions.iter().filter(|granted| is_in(&granted.vhost, vhost)) {
            self.remark(format!("user {}: may publish to a topic exchange with any key", granted.user));
        }
    }

    fn remark_others(&mut self, file: &File, vhost: &str) {
        for parameter in file.parameters.iter().filter(|parameter| is_in(&parameter.vhost, vhost)) {
            self.remark(format!("{} {} is left out", parameter.component, parameter.name));
        }
    }
}

fn is_in(vhost: &VirtualHost, wanted: &str) -> bool {
    vhost.as_ref().is_none_or(|vhost| vhost == wanted)
}

fn is_placement(key: &str) -> bool {
    PLACEMENT.iter().any(|placement| key.starts_with(placement))
}

/// With their patterns, if these are understood.
type Policies<'a> = Vec<(Option<Regex>, &'a Policy)>;

/// The one that holds for what is of one of these kinds: of the highest priority.
fn policy_of<'a>(policies: &Policies<'a>, name: &str, kinds: &[&str]) -> Option<&'a Policy> {
    let applies = |policy: &Policy| matches!(&*policy.apply_to, "" | "all") || kinds.contains(&&*policy.apply_to);
    let matches =
        |pattern: &Option<Regex>| pattern.as_ref().is_none_or(|pattern| pattern.is_match(name).unwrap_or_default());
    let (pattern, policy) = policies.iter().find(|(pattern, policy)| applies(policy) && matches(pattern))?;
    pattern.is_some().then_some(*policy)
}

/// With a remark, if its policy is left out.
fn imported(queue: &Queue, policies: &Policies) -> Result<(ImportedQueue, Option<String>), Failure> {
    let Queue { name, auto_delete, arguments, .. } = queue;
    let flags = QueueFlags { auto_delete: *auto_delete, ..QueueFlags::default() };
    let settings = queue_settings(name, flags, &table_of(arguments))?;
    let is_quorum = arguments.get("x-queue-type").is_some_and(|kind| kind == "quorum");
    let own_kind = if is_quorum { "quorum_queues" } else { "classic_queues" };
    let policy = policy_of(policies, name, &["queues", own_kind]);
    let mut further = arguments.clone();
    // These stay as they were declared.
    further.retain(|name, _| !matches!(&**name, "x-max-priority" | "x-single-active-consumer"));
    let mut says_more = false;
    for key in QUEUE_POLICIES {
        let Some(value) = policy.and_then(|policy| policy.definition.get(key)) else { continue };
        if OF_QUORUM_QUEUES.contains(&key) && !is_quorum {
            continue;
        }
        let argument = format!("x-{key}");
        // Of two numbers the smaller one holds, and of other values the queue's own.
        let own = further.get(&argument);
        if own.is_none_or(|own| matches!((own.as_i64(), value.as_i64()), (Some(own), Some(value)) if value < own)) {
            further.insert(argument, value.clone());
            says_more = true;
        }
    }
    let plain = QueueFlags::default();
    let (policy, remark) = match says_more.then(|| queue_settings(name, plain, &table_of(&further))).transpose() {
        Ok(policy) => (policy, None),
        Err(Failure { reason, .. }) => (None, Some(format!("queue {name}: its policy is left out: {reason}"))),
    };
    Ok((ImportedQueue { name: name.clone(), settings, policy, auto_delete: *auto_delete }, remark))
}

fn permission_of(granted: &Granted) -> Permission {
    let read = whole(&granted.read);
    // Who may consume may purge with RabbitMQ.
    Permission { configure: whole(&granted.configure), write: whole(&granted.write), recall: Some(read.clone()), read }
}

/// RabbitMQ looks for a pattern somewhere in a name. Here it is to match the whole of it.
fn whole(pattern: &str) -> String {
    if matches!(pattern, "" | "^$") {
        return String::new();
    }
    if pattern.contains('|') {
        return format!(".*(?:{pattern}).*");
    }
    let (before, pattern) = match pattern.strip_prefix('^') {
        Some(pattern) => ("", pattern),
        None => (".*", pattern),
    };
    let (pattern, after) = match pattern.strip_suffix('$') {
        Some(anchored) if !anchored.ends_with('\\') => (anchored, ""),
        // What follows is matched already.
        _ if pattern.ends_with(".*") && !pattern.ends_with("\\.*") => (pattern, ""),
        _ => (pattern, ".*"),
    };
    match pattern {
        ".*" => ".*".to_owned(),
        _ => format!("{before}{pattern}{after}"),
    }
}

fn table_of(arguments: &Map<String, Value>) -> Table {
    let mut table = TableWriter::default();
    arguments.iter().for_each(|(name, value)| table.value(name, &value_of(value)));
    table.finish()
}

fn value_of(value: &Value) -> codec::Value {
    match value {
        Value::Null => codec::Value::Nothing,
        Value::Bool(value) => codec::Value::Bool(*value),
        Value::Number(number) => match number.as_i64() {
            Some(value) => codec::Value::Integer(value),
            None => codec::Value::Float(number.as_f64().unwrap_or_default()),
        },
        Value::String(text) => codec::Value::Text(text.clone().into()),
        Value::Array(items) => codec::Value::List(items.iter().map(value_of).collect()),
        Value::Object(entries) => codec::Value::Table(table_of(entries)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dwell_client::Overflow;

    use super::*;

    /// As RabbitMQ 3.10.8 writes it, in part.
    const EXPORTED: &str = include_str!("definitions/exported.json");

    fn read() -> Definitions {
        Definitions::read(EXPORTED, "/").unwrap()
    }

    #[test]
    fn queues_are_as_programs_declare_them_and_policies_come_on_top() {
        let queues = read().queues;
        let mail = queues.iter().find(|queue| queue.name == "mail").unwrap();
        assert_eq!(mail.settings, QueueSettings::default().priority_max(5));
        let policy = QueueSettings::default()
            .message_ttl(Duration::from_secs(3600))
            .messages_max(1000)
            .limits_ready(true)
            .overflow(Overflow::DropHead);
        assert_eq!(mail.policy, Some(policy));
        let billing = queues.iter().find(|queue| queue.name == "billing").unwrap();
        assert_eq!(billing.policy, None);
        assert!(queues.iter().any(|queue| queue.name == "short" && queue.auto_delete));
    }

    #[test]
    fn a_file_names_its_virtual_hosts() {
        assert_eq!(Definitions::vhosts(EXPORTED).unwrap(), ["/", "other"]);
    }

    #[test]
    fn what_is_left_out_is_told() {
        let Definitions { queues, exchanges, bindings, remarks, .. } = read();
        assert!(queues.iter().all(|queue| queue.name != "events"));
        let names: Vec<&str> = exchanges.iter().map(|(name, _)| &**name).collect();
        assert_eq!(names, ["orders", "lost", "amq.headers", "amq.topic"]);
        assert_eq!(bindings.len(), 4);
        for expected in
            ["queue events is left out", "binding of orders to hidden is left out", "user guest is left out"]
        {
            assert!(remarks.iter().any(|remark| remark.contains(expected)), "{remarks:#?}");
        }
    }

    #[test]
    fn users_keep_their_passwords_and_may_do_what_they_might() {
        let [ada] = &read().users[..] else { panic!("not one user") };
        assert!(ada.administrator && ada.password_hash.len() == 48);
        let permission = Permission {
            configure: "orders-.*".into(),
            write: ".*".into(),
            read: ".*(?:billing|mail).*".into(),
            recall: Some(".*(?:billing|mail).*".into()),
        };
        assert_eq!(ada.permission, permission);
    }

    #[test]
    fn a_pattern_matches_the_same_names_as_a_whole() {
        for pattern in
            ["", "^$", ".*", "a", "^a", "a$", "^a$", "^a$|^b", "a\\$", "^(a|b)c", "^a.*$", "^a.*", "a\\$.*", "b.*"]
        {
            let (somewhere, whole) =
                (Regex::new(pattern).unwrap(), Regex::new(&format!("^(?:{})$", whole(pattern))).unwrap());
            let is_match = |pattern: &Regex, name| pattern.is_match(name).unwrap();
            for name in ["a", "b", "ab", "ba", "cab", "a$", "bc", "bcd", "x"] {
                let is_meant = !matches!(pattern, "" | "^$") && is_match(&somewhere, name);
                assert_eq!(is_match(&whole, name), is_meant, "{pattern} {name}");
            }
        }
    }

    #[test]
    fn of_two_limits_the_smaller_one_holds() {
        let text = r#"{"queues": [{"name": "q", "arguments": {"x-max-length": 5, "x-message-ttl": 100, "x-overflow": "reject-publish"}}],
            "policies": [{"name": "p", "pattern": "", "definition": {"max-length": 9, "message-ttl": 50, "overflow": "drop-head"}}]}"#;
        let [queue] = &Definitions::read(text, "/").unwrap().queues[..] else { panic!("not one queue") };
        let limited = |ttl| {
            QueueSettings::default()
                .message_ttl(Duration::from_millis(ttl))
                .messages_max(5)
                .limits_ready(true)
                .overflow(Overflow::Reject)
        };
        assert_eq!((&queue.settings, &queue.policy), (&limited(100), &Some(limited(50))));
        assert!(Definitions::read("", "/").is_err());
    }

    #[test]
    fn the_policy_that_holds_is_the_one_that_held() {
        let text = r#"{
            "queues": [
                {"name": "keep", "arguments": []},
                {"name": "tmp.one", "arguments": null},
                {"name": "strict", "arguments": {"x-queue-type": "quorum"}}
            ],
            "policies": [
                {"name": "mirrored", "pattern": "^(?!tmp\\.|strict)", "priority": 10, "definition": {"ha-mode": "all"}},
                {"name": "short", "pattern": ".*", "definition": {"message-ttl": 50, "delivery-limit": 3}}
            ]}"#;
        let queues = Definitions::read(text, "/").unwrap().queues;
        let short = QueueSettings::default().message_ttl(Duration::from_millis(50));
        let policies: Vec<_> = queues.into_iter().map(|queue| queue.policy).collect();
        assert_eq!(policies, [None, Some(short.clone()), Some(short.attempts_max(4))]);
    }

    #[test]
    fn a_policy_that_is_not_understood_costs_nobody_the_queue_and_lets_no_other_one_hold() {
        let read = |pattern: &str, key: &str| {
            let text = format!(
                r#"{{"queues": [{{"name": "q"}}], "policies": [
                    {{"name": "first", "pattern": "{pattern}", "priority": 1, "definition": {{"{key}": "x"}}}},
                    {{"name": "second", "pattern": "", "definition": {{"message-ttl": 50}}}}]}}"#
            );
            let Definitions { queues, remarks, .. } = Definitions::read(&text, "/").unwrap();
            assert_eq!((queues.len(), &queues[0].policy, remarks.len()), (1, &None, 1), "{remarks:?}");
        };
        read("(", "overflow");
        read("", "dead-letter-routing-key");
    }
}
