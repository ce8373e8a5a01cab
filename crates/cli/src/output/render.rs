//! Text representations that several commands share.

use dwell_client::{Death, Handle, Message, StoredMessage};
use dwell_proto::enums::ApiEnum;

use crate::output;
use crate::time::format_time_ms;

/// Formats a handle as `NAMESPACE/QUEUE/SEQUENCE`, the form that commands accept.
pub fn handle_text(handle: &Handle) -> String {
    format!("{}/{}/{}", handle.namespace, handle.queue, handle.sequence)
}

/// Returns the name of an enum value, which is "unknown" if a newer version added the value.
pub fn value_name(value: impl ApiEnum) -> &'static str {
    value.public_name().unwrap_or("unknown")
}

/// Formats a message's headers on one line. Returns an empty string if there are none.
pub fn headers_text(message: &Message) -> String {
    message.headers.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(", ")
}

/// Formats a dead-letter history on one line. Returns an empty string if the history is empty.
pub fn deaths_text(deaths: &[Death]) -> String {
    let death = |death: &Death| {
        let times = if death.count > 1 { format!(", {} times", death.count) } else { String::new() };
        let error = if death.error.is_empty() {
            String::new()
        } else {
            format!(" ({})", output::body_text(death.error.as_bytes()))
        };
        format!("{} in {}{times}{error}", value_name(death.reason()), death.queue)
    };
    deaths.iter().map(death).collect::<Vec<_>>().join("; ")
}

/// Formats the error of a message that is being retried, or else its dead-letter history.
pub fn failures_text(stored: &StoredMessage) -> String {
    match stored.last_failure.as_ref().filter(|failure| failure.reason().public_name().is_none()) {
        Some(failure) if failure.error.is_empty() => "retrying".to_owned(),
        Some(failure) => format!("retrying ({})", output::body_text(failure.error.as_bytes())),
        None => deaths_text(&stored.deaths),
    }
}

/// Returns the non-empty fields of a stored message as name-value pairs.
pub fn stored_rows(stored: &StoredMessage) -> Vec<(&'static str, String)> {
    let message = stored.message.clone().unwrap_or_default();
    let time = |at_ms| if at_ms == 0 { String::new() } else { format_time_ms(at_ms) };
    let mut rows = vec![
        ("handle", handle_text(&stored.handle.clone().unwrap_or_default())),
        ("state", value_name(stored.state()).to_owned()),
        ("published at", time(stored.published_at_ms)),
        ("due at", time(stored.due_at_ms)),
        ("expires at", time(stored.expires_at_ms)),
        ("leased until", time(stored.lease_deadline_ms)),
        ("consumer", stored.consumer_id.clone()),
        ("attempt", stored.attempt.to_string()),
        ("priority", message.priority.to_string()),
        ("exchange", stored.exchange.clone()),
        ("routing key", stored.routing_key.clone()),
        ("group", stored.group.clone()),
        ("message ID", message.message_id.clone()),
        ("correlation ID", message.correlation_id.clone()),
        ("reply to", message.reply_to.clone()),
        ("content type", message.content_type.clone()),
        ("headers", headers_text(&message)),
        ("failures", failures_text(stored)),
        ("body bytes", stored.body_bytes.to_string()),
        ("body", output::body_text(&message.body)),
    ];
    rows.retain(|(_, value)| !value.is_empty());
    rows
}

/// Formats node IDs as a comma-separated list.
pub fn nodes_text(node_ids: &[u64]) -> String {
    if node_ids.is_empty() {
        return "none".to_owned();
    }
    node_ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

/// Formats a namespace usage statistic. `amount` is `None` if the namespace's leader has not reported a value. This is
/// shown as "unknown", because 0 would suggest that the namespace is empty and safe to delete.
pub fn amount_text(amount: Option<u64>, show: fn(u64) -> String) -> String {
    amount.map_or("unknown".to_owned(), show)
}

#[cfg(test)]
mod tests {
    use dwell_client::{DeathReason, MessageState};

    use super::*;

    fn death(reason: DeathReason, queue: &str, count: u64) -> Death {
        Death { queue: queue.into(), reason: reason.into(), count, ..Default::default() }
    }

    #[test]
    fn a_history_is_one_line() {
        let deaths = [death(DeathReason::Exhausted, "orders", 2), death(DeathReason::Expired, "incoming", 1)];
        assert_eq!(deaths_text(&deaths), "exhausted in orders, 2 times; expired in incoming");
        let rejected = Death { error: "no order in it".into(), ..death(DeathReason::Rejected, "orders", 1) };
        assert_eq!(deaths_text(&[rejected]), "rejected in orders (no order in it)");
        assert_eq!(deaths_text(&[]), "");
    }

    #[test]
    fn empty_fields_of_a_stored_message_are_omitted() {
        let stored = StoredMessage {
            handle: Some(Handle { namespace: "default".into(), queue: "q".into(), sequence: 7 }),
            state: MessageState::Scheduled.into(),
            message: Some(Message { body: "hello".into(), ..Default::default() }),
            due_at_ms: 1500,
            ..Default::default()
        };
        let rows = stored_rows(&stored);
        assert_eq!(rows[0], ("handle", "default/q/7".to_owned()));
        assert!(rows.contains(&("due at", "1970-01-01T00:00:01.500Z".to_owned())));
        assert!(rows.iter().all(|(name, _)| *name != "leased until" && *name != "failures"));
    }
}
