//! Sends `connection.blocked` when publishing is paused because a resource watermark was reached, and
//! `connection.unblocked` when publishing resumes.
//!
//! While publishing is paused, the gateway buffers the messages that it has received. When its buffers are full, it
//! stops reading from the connection, as RabbitMQ does.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::codec::Reply;
use crate::io::outbox::Outbox;

/// How long backpressure must last before it is reported to the client. Shorter periods are normal in a busy cluster.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// Notifies the client whenever backpressure starts or stops. Runs until the publisher or the socket closes.
pub async fn notify(mut backpressure: watch::Receiver<Option<String>>, mut outbox: Outbox) -> Option<()> {
    loop {
        let reason = backpressure.wait_for(Option::is_some).await.ok()?.clone()?;
        if let Ok(changed) = timeout(DEBOUNCE, backpressure.changed()).await {
            changed.ok()?;
            continue;
        }
        outbox.write(&Reply::Blocked { reason });
        outbox.flush().await.ok()?;
        backpressure.wait_for(Option::is_none).await.ok()?;
        outbox.write(&Reply::Unblocked);
        outbox.flush().await.ok()?;
    }
}
