//! Tells a client that publishes when the cluster takes nothing for want of memory or disk, and when that is over.
//!
//! What it has published waits meanwhile. Once as much waits as may, its connection is not read, as with RabbitMQ.

use std::time::Duration;

use prometheus::IntGauge;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::codec::Reply;
use crate::metrics::Counted;
use crate::outbox::Outbox;

/// A cluster that is busy refuses publishes, too, for less than this: that is nobody's concern.
const MOMENT: Duration = Duration::from_millis(500);

/// Until the publisher is gone, or the socket. `held_back` is the publisher's.
pub async fn tell(mut held_back: watch::Receiver<Option<String>>, mut outbox: Outbox, blocked: IntGauge) -> Option<()> {
    loop {
        let reason = held_back.wait_for(Option::is_some).await.ok()?.clone()?;
        if let Ok(changed) = timeout(MOMENT, held_back.changed()).await {
            changed.ok()?;
            continue;
        }
        let _counted = Counted::new(&blocked);
        outbox.write(&Reply::Blocked { reason });
        outbox.flush().await.ok()?;
        held_back.wait_for(Option::is_none).await.ok()?;
        outbox.write(&Reply::Unblocked);
        outbox.flush().await.ok()?;
    }
}
