//! Keeps the pause that an endpoint has asked for when a queue's pusher is replaced, on this node or on another.

use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_machine::{Command, HoldPush, PushQueue};
use tokio::sync::watch;
use tokio::time::Instant;

/// The pause of one queue and URL.
pub struct Hold {
    url: String,
    /// The end of the pause. The queue's pushers share it, and each change is replicated.
    pub until: watch::Sender<Instant>,
}

impl Hold {
    /// Continues the hold of the queue's `previous` pusher if the URL is the same, and otherwise the replicated one.
    pub fn new(group: &Group, queue: &PushQueue, previous: Option<Hold>) -> Hold {
        let url = queue.settings.url.clone();
        if let Some(hold) = previous.filter(|hold| hold.url == url) {
            let latest = Instant::now() + Duration::from_millis(queue.settings.retry_after_max_ms);
            // The state machine has applied the same limit, so there is nothing to replicate.
            hold.until.send_if_modified(|until| {
                *until = latest.min(*until);
                false
            });
            return hold;
        }
        let remaining = Duration::from_millis(queue.held_until_ms.saturating_sub(group.clock.now_ms()));
        let (until, changes) = watch::channel(Instant::now() + remaining);
        group.spawn(replicate(group.clone(), queue.id, url.clone(), changes));
        Hold { url, until }
    }
}

/// Proposes each change, until the hold and its pushers are gone.
async fn replicate(group: Group, queue_id: u64, url: String, mut changes: watch::Receiver<Instant>) {
    while changes.changed().await.is_ok() {
        let remaining = changes.borrow_and_update().saturating_duration_since(Instant::now());
        let delay_ms = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
        let command = Command::HoldPush(HoldPush { queue_id, url: url.clone(), delay_ms });
        // This fails if the node no longer leads. The endpoint then has to ask the next leader again.
        if let Err(error) = group.proposer.propose(command).await {
            tracing::debug!(%error, "cannot replicate the pause of a push queue");
        }
    }
}
