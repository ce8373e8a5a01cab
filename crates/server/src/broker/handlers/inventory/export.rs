//! Converts stored messages into the requests that would publish them again.

use dwell_machine::{Exported, MessageState, MessageView};
use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;

use crate::broker::convert::{MachineEnum as _, signed};
use crate::broker::handlers::deliveries::stored_message_to_proto;
use crate::namespaces::namespace::Namespace;

pub fn to_proto(namespace: &Namespace, queue: &str, exported: Exported) -> v1::ExportedMessage {
    let Exported { mut view, is_unique, awaits_routing, on_conflict, blocks_group, is_held, origin } = exported;
    let (timing, sequence) = (timing(&view), view.sequence);
    let rank = sequence.wrapping_sub(view.record.rank_offset);
    let dedupe_id = std::mem::take(&mut view.record.dedupe_id);
    let mut additional_routing_keys = std::mem::take(&mut view.record.additional_keys);
    if !awaits_routing {
        // A recipient must not learn the keys of a `BCC` header.
        let header = view.record.content.headers.get("CC");
        let shown: Vec<serde_json::Value> = header.and_then(|list| serde_json::from_str(list).ok()).unwrap_or_default();
        additional_routing_keys.retain(|key| shown.iter().any(|it| it.as_str() == Some(key.as_str())));
    }
    view.record.priority = view.record.priority.max(view.record.published_priority);
    let stored = stored_message_to_proto(namespace, queue, view);
    let publish = v1::PublishMessage {
        message: stored.message,
        timing: Some(timing),
        exchange: stored.exchange,
        routing_key: stored.routing_key,
        additional_routing_keys,
        group: stored.group,
        dedupe_id,
        unique: is_unique,
        on_conflict: on_conflict.map(|rule| v1::OnConflict { action: rule.action().to_api().into(), max_wait_ms: 0 }),
        ..Default::default()
    };
    v1::ExportedMessage {
        publish: Some(publish),
        state: stored.state,
        sequence,
        rank,
        blocks_group,
        held: is_held,
        origin,
    }
}

/// Returns the current due time, with the TTL and expiry that the publisher set.
fn timing(view: &MessageView) -> v1::Timing {
    let nonzero = |value: u64| (value != 0).then(|| signed(value));
    let ttl_ms = nonzero(view.record.published_ttl_ms);
    // A TTL that is running must not start again.
    let running = ttl_ms.filter(|_| view.state == MessageState::Ready);
    let deadline_ms = running.map(|ttl_ms| signed(view.due_at_ms).saturating_add(ttl_ms));
    v1::Timing {
        visible: Some(Visible::DueAtMs(signed(view.due_at_ms))),
        ttl_ms,
        // The flag can also come from the queue, whose TTL then replaces the published one.
        zero_ttl: view.record.zero_ttl && view.record.ttl_ms == view.record.published_ttl_ms,
        expires_at_ms: deadline_ms.into_iter().chain(nonzero(view.record.published_expiry_ms)).min(),
        ..Default::default()
    }
}
