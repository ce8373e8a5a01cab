//! Keeps the pause that an endpoint has asked for when a queue's pusher is replaced, on this node or on another.

use dwell_consensus::group::Group;
use dwell_machine::{Command, EndpointCredentials, HoldPush, PushQueue};
use tokio::sync::watch;

/// The pause of one queue and URL.
pub struct Hold {
    /// The URL with its query.
    url: String,
    time_changes: u64,
    /// The end of the pause, in cluster time. The queue's pushers share it, and each change is replicated.
    pub until_ms: watch::Sender<u64>,
}

impl Hold {
    /// Continues the hold of the queue's `previous` pusher, or the replicated one if the URL or the time has been set.
    pub fn new(group: &Group, queue: &PushQueue, previous: Option<Hold>) -> Hold {
        let url = queue.url();
        if let Some(hold) = previous.filter(|hold| hold.url == url && hold.time_changes == queue.time_changes) {
            let latest_ms = group.clock.now_ms().saturating_add(queue.settings.retry_after_max_ms);
            // The state machine has applied the same limit, so there is nothing to replicate.
            hold.until_ms.send_if_modified(|until_ms| {
                *until_ms = latest_ms.min(*until_ms);
                false
            });
            return hold;
        }
        let (until_ms, changes) = watch::channel(queue.held_until_ms);
        let credentials = EndpointCredentials { query: queue.credentials.query.clone(), ..Default::default() }.if_any();
        let command = HoldPush { queue_id: queue.id, url: queue.settings.url.clone(), delay_ms: 0, credentials };
        group.spawn(replicate(group.clone(), command, changes));
        Hold { url, time_changes: queue.time_changes, until_ms }
    }
}

/// Proposes `command` with the delay of each change, until the hold and its pushers are gone.
async fn replicate(group: Group, command: HoldPush, mut changes: watch::Receiver<u64>) {
    while changes.changed().await.is_ok() {
        let until_ms = *changes.borrow_and_update();
        let delay_ms = until_ms.saturating_sub(group.clock.now_ms());
        // This fails if the node no longer leads. The endpoint then has to ask the next leader again.
        if let Err(error) = group.proposer.propose(Command::HoldPush(HoldPush { delay_ms, ..command.clone() })).await {
            tracing::debug!(%error, "cannot replicate the pause of a push queue");
        }
    }
}
