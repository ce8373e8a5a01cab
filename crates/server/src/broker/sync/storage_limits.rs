//! Replicates a namespace's watermarks and quotas, so that its state machine can apply them to the data that it adds by
//! itself.

use std::time::Duration;

use dwell_consensus::group::{Consistency, Group};
use dwell_machine::{Command, Machine, Quotas, StorageLimits};

use crate::broker::error::RequestError;
use crate::broker::resources::Resources;

/// The interval between checks while a peer is at a watermark, and between retries. Whether that peer blocks the
/// namespace also depends on the membership and on the other peers. It also paces routing while the disk is critically
/// low.
const INTERVAL: Duration = Duration::from_millis(250);

/// Keeps the replicated limits current while this node leads the namespace. Runs until the group stops.
pub async fn replicate(Resources { group, namespace, watermarks, .. }: Resources) {
    let mut leadership = group.leadership.clone();
    let mut alarms = watermarks.alarms();
    let mut quotas = namespace.quotas();
    // The limits that were last confirmed, and the term in which they were.
    let mut confirmed = None;
    loop {
        let Ok(term) = leadership.wait_for(|now| now.is_local).await.map(|now| now.term) else { return };
        let has_exhausted_peer = alarms.borrow_and_update().has_exhausted_peer;
        let Quotas { messages, bytes, .. } = *quotas.borrow_and_update();
        let limits = StorageLimits {
            is_at_watermark: watermarks.blocking(&group).is_some(),
            is_disk_critical: watermarks.is_disk_critical(&group),
            messages_max: messages,
            bytes_max: bytes,
        };
        // A backlog in a delayed exchange can be consumed only if it is routed, so keep renewing the allowance for
        // that.
        let renews = limits.is_disk_critical
            && watermarks.has_room_for_routing(&group)
            && matches!(Box::pin(group.read(Consistency::Stale, Machine::is_routing_paused)).await, Ok(true));
        if renews || confirmed != Some((term, limits)) {
            let is_known = confirmed.is_some_and(|(confirmed_term, _)| confirmed_term == term);
            // Box this rarely used future, because a node can have a thousand of these tasks.
            confirmed = Box::pin(store(&group, limits, is_known)).await.ok().map(|()| (term, limits));
        }
        let polls = has_exhausted_peer || limits.is_disk_critical || confirmed.is_none();
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            Ok(()) = alarms.changed() => {}
            Ok(()) = quotas.changed() => {}
            () = tokio::time::sleep(INTERVAL), if polls => {}
        }
    }
}

/// Commits `limits`. Unless the write is known to be needed, reads the stored limits first to avoid it.
async fn store(group: &Group, limits: StorageLimits, is_needed: bool) -> Result<(), RequestError> {
    if is_needed || group.read(Consistency::Linearizable, Machine::storage_limits).await? != limits {
        group.proposer.propose(Command::SetStorageLimits(limits)).await?;
    }
    Ok(())
}
