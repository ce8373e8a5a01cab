//! Converts stored messages into the requests that would publish them again.

use dwell_machine::{Exported, Omission, PublishMessage};
use dwell_proto::api::delay_headers;
use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;

use crate::broker::convert::{MachineEnum as _, signed};
use crate::broker::handlers::deliveries::stored_message_to_proto;
use crate::namespaces::namespace::Namespace;

pub fn to_proto(namespace: &Namespace, queue: &str, exported: Exported) -> v1::ExportedMessage {
    let publish = exported.to_publish(queue);
    let Exported { mut view, omission, is_unique, awaits_routing, on_conflict, blocks_group, is_held, origin, .. } =
        exported;
    let sequence = view.sequence;
    let rank = sequence.wrapping_sub(view.record.rank_offset);
    let mut additional_routing_keys = std::mem::take(&mut view.record.additional_keys);
    if !awaits_routing {
        // A recipient must not learn the keys of a `BCC` header.
        let header = view.record.content.headers.get("CC");
        let shown: Vec<serde_json::Value> = header.and_then(|list| serde_json::from_str(list).ok()).unwrap_or_default();
        additional_routing_keys.retain(|key| shown.iter().any(|it| it.as_str() == Some(key.as_str())));
    }
    view.record.priority = publish.priority;
    let mut stored = stored_message_to_proto(namespace, queue, view);
    if let Some(message) = &mut stored.message {
        // An import would refuse the message.
        delay_headers::remove_outdated(message, signed(publish.due_at_ms));
    }
    let publish = v1::PublishMessage {
        message: stored.message,
        timing: Some(timing(&publish)),
        exchange: stored.exchange,
        routing_key: stored.routing_key,
        additional_routing_keys,
        group: stored.group,
        dedupe_id: publish.dedupe_id,
        unique: is_unique,
        on_conflict: on_conflict.map(|rule| v1::OnConflict { action: rule.action().to_api().into(), max_wait_ms: 0 }),
        ..Default::default()
    };
    v1::ExportedMessage {
        publish: Some(publish),
        state: stored.state,
        superseded: omission == Some(Omission::Superseded),
        expired: omission == Some(Omission::Expired),
        sequence,
        rank,
        blocks_group,
        held: is_held,
        origin,
    }
}

fn timing(publish: &PublishMessage) -> v1::Timing {
    let nonzero = |value: u64| (value != 0).then(|| signed(value));
    v1::Timing {
        visible: Some(Visible::DueAtMs(signed(publish.due_at_ms))),
        ttl_ms: nonzero(publish.ttl_ms),
        ttl_from_ms: nonzero(publish.ttl_from_ms),
        zero_ttl: publish.zero_ttl,
        expires_at_ms: nonzero(publish.expires_at_ms),
        was_held: publish.was_held,
        was_received: publish.was_received,
        from_x_delay: false,
    }
}
