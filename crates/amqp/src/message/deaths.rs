//! The headers that describe a message's dead-letter history: `x-death`, `x-first-death-*` and `x-last-death-*`.
//!
//! A client may publish a message with the `x-death` header that it received. As in RabbitMQ 3.13, that history
//! continues: it is merged with the history that Dwell has recorded since the message was published.

use dwell_client::{Death, DeathReason, Message};

use super::inbound::{CC, texts};
use crate::codec::{Properties, Table, TableWriter, Value};
use crate::headers::rabbitmq_reason;

const X_DEATH: &str = "x-death";
const FIRST: [&str; 3] = ["x-first-death-exchange", "x-first-death-queue", "x-first-death-reason"];
const LAST: [&str; 3] = ["x-last-death-exchange", "x-last-death-queue", "x-last-death-reason"];

/// Writes the headers for a message with a non-empty history. `published` holds the message's original properties.
pub fn write(table: &mut TableWriter, deaths: &[Death], message: &Message, published: &Properties) {
    let headers = published.headers.clone().unwrap_or_default();
    let mut earlier = published_history(&headers);
    let recorded = |name: &str| message.headers.get(name).map(String::as_str);
    for name in FIRST.into_iter().filter(|_| earlier.is_empty()).chain(LAST) {
        if let Some(value) = recorded(name) {
            table.text(name, if name.ends_with("-reason") { rabbitmq_reason(value) } else { value });
        }
    }
    let [_, first_queue, first_reason] = FIRST.map(recorded);
    let mut entries = Vec::with_capacity(deaths.len());
    for death in deaths {
        entries.push(match earlier.iter().position(|entry| describes(entry, death)) {
            Some(position) => continued(&earlier.remove(position), death),
            None => {
                // A message loses its TTL the first time it is dead-lettered.
                let is_first =
                    first_queue == Some(&death.queue) && first_reason.map(rabbitmq_reason) == Some(reason(death));
                new_entry(death, &headers, published.expiration.clone().filter(|_| is_first).map(Value::Text))
            }
        });
    }
    table.value(X_DEATH, &Value::List(entries.into_iter().chain(earlier).map(Value::Table).collect()));
}

/// Returns the well-formed entries of a published `x-death` header.
fn published_history(headers: &Table) -> Vec<Table> {
    let Some(Value::List(items)) = headers.get(X_DEATH) else { return Vec::new() };
    let required = ["count", "reason", "queue", "time", "exchange", "routing-keys"];
    let well_formed = |item| match item {
        Value::Table(entry) if required.iter().all(|name| entry.get(name).is_some()) => Some(entry),
        _ => None,
    };
    items.into_iter().filter_map(well_formed).collect()
}

/// Returns whether an `x-death` entry has the same queue and reason as `death`.
fn describes(entry: &Table, death: &Death) -> bool {
    let has = |name, expected: &str| matches!(entry.get(name), Some(Value::Text(text) | Value::Bytes(text)) if text == expected);
    has("queue", &death.queue) && has("reason", reason(death))
}

/// Adds the count of `death` to a published `x-death` entry.
fn continued(entry: &Table, death: &Death) -> Table {
    let before = match entry.get("count") {
        Some(Value::Integer(count)) => count,
        Some(Value::Float(count)) => count as i64,
        _ => 0,
    };
    let mut table = TableWriter::default();
    table.integer("count", before.saturating_add_unsigned(death.count));
    entry.entries().filter(|field| field.name != "count").for_each(|field| table.entry(&field));
    table.finish()
}

fn new_entry(death: &Death, headers: &Table, expiration: Option<Value>) -> Table {
    let additional_keys = match headers.get(CC) {
        Some(Value::List(items)) if death.had_additional_keys => texts(&items).collect(),
        _ => Vec::new(),
    };
    let mut table = TableWriter::default();
    if let Some(expiration) = expiration {
        table.value("original-expiration", &expiration);
    }
    table.integer("count", i64::try_from(death.count).unwrap_or(i64::MAX));
    table.text("reason", reason(death));
    table.text("queue", &death.queue);
    table.value("time", &Value::Timestamp(u64::try_from(death.first_at_ms / 1000).unwrap_or_default()));
    table.text("exchange", &death.exchange);
    table.texts("routing-keys", std::iter::once(&death.routing_key).chain(&additional_keys).map(String::as_str));
    table.finish()
}

/// Returns RabbitMQ's name for the reason of a death.
pub fn reason(death: &Death) -> &'static str {
    match death.reason() {
        DeathReason::Expired => "expired",
        DeathReason::Rejected => "rejected",
        DeathReason::Exhausted => "delivery_limit",
        DeathReason::Overflow => "maxlen",
        DeathReason::Unspecified => "",
    }
}
