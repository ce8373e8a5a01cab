//! Graceful shutdown. The node reports itself as not ready, closes AMQP connections, transfers leadership, and then
//! drains in-flight requests.

use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::leader::error::MembershipError;
use futures::future::join_all;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The longest time that push requests delay the transfer of leadership. Meanwhile, no queue starts another request.
const PUSH_PAUSE_MAX: Duration = Duration::from_millis(250);

/// The progress of a graceful shutdown. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Shutdown {
    started: CancellationToken,
    gateway_closed: CancellationToken,
    pushers: watch::Sender<()>,
    draining: CancellationToken,
}

impl Shutdown {
    /// Returns whether shutdown has begun. From then on, the node reports that it is not ready.
    pub fn has_begun(&self) -> bool {
        self.started.is_cancelled()
    }

    /// Waits until shutdown begins.
    pub async fn started(&self) {
        self.started.cancelled().await;
    }

    /// Returns a token that is cancelled when shutdown begins.
    pub fn begin_token(&self) -> CancellationToken {
        self.started.clone()
    }

    /// Returns a guard that delays shutdown until it is dropped, for up to half of the shutdown timeout.
    ///
    /// The AMQP gateway holds the guard until its clients have disconnected, because the node must still be running to
    /// requeue their messages.
    pub fn gateway_guard(&self) -> DropGuard {
        self.gateway_closed.clone().drop_guard()
    }

    /// Returns a guard that delays draining until it is dropped, for up to half of the shutdown timeout. A pusher holds
    /// it until its requests are settled, which they can also be through the next leader.
    pub fn pusher_guard(&self) -> watch::Receiver<()> {
        self.pushers.subscribe()
    }

    /// Returns whether the node is draining; see [`Self::draining`].
    pub fn is_draining(&self) -> bool {
        self.draining.is_cancelled()
    }

    /// Waits until the node starts draining requests, which happens after it has tried to transfer leadership. At that
    /// point, the node closes open streams and rejects new requests.
    pub async fn draining(&self) {
        self.draining.cancelled().await;
    }

    /// Returns a token that is cancelled when the node starts draining.
    pub fn drain_token(&self) -> CancellationToken {
        self.draining.clone()
    }

    /// Waits for a shutdown signal and then starts a graceful shutdown. Returns when the shutdown has run for
    /// `max_wait` or a signal is repeated. The process should then exit, even if calls are still in flight.
    pub async fn on_signal(&self, mut signals: Signals, groups: impl Fn() -> Vec<Group>, max_wait: Duration) {
        signals.received().await;
        tracing::info!("shutting down: transferring leadership and draining calls");
        self.started.cancel();
        let halfway = tokio::time::Instant::now() + max_wait / 2;
        let prepared = tokio::time::timeout(max_wait, async {
            // Close AMQP connections before transferring leadership. If a consumer were closed during the transfer, it
            // would keep its leases until its session timed out.
            if tokio::time::timeout_at(halfway, self.gateway_closed.cancelled()).await.is_err() {
                tracing::warn!("timed out waiting for AMQP clients to disconnect; continuing shutdown");
            }
            let _ = tokio::time::timeout(PUSH_PAUSE_MAX, self.pushers.closed()).await;
            join_all(groups().iter().map(hand_over)).await;
            if tokio::time::timeout_at(halfway, self.pushers_done(&groups())).await.is_err() {
                tracing::warn!("timed out waiting for push requests; continuing shutdown");
            }
            self.draining.cancel();
            // Transfer leadership again, because another node that is shutting down may have made this node a leader in
            // the meantime.
            join_all(groups().iter().map(hand_over)).await;
            std::future::pending::<()>().await;
        });
        tokio::select! {
            _ = prepared => {
                let timeout_ms = max_wait.as_millis() as u64;
                tracing::warn!(timeout_ms, "shutdown timed out; exiting with calls still in flight");
            }
            () = signals.repeated() => tracing::warn!("received a second shutdown signal; exiting immediately"),
        }
    }

    /// Waits until the pushers have settled their messages, or no leader is left, as when all nodes stop together.
    async fn pushers_done(&self, groups: &[Group]) {
        tokio::select! {
            () = self.pushers.closed() => {}
            _ = join_all(groups.iter().map(leaderless)) => {}
        }
    }
}

async fn leaderless(group: &Group) {
    let mut leadership = group.leadership.clone();
    let _ = leadership.wait_for(|leadership| leadership.leader.is_none()).await;
}

async fn hand_over(group: &Group) {
    let group_id = group.group_id;
    match group.transfer().resign().await {
        Ok(Some(leader)) => tracing::info!(group_id, leader, "transferred leadership"),
        Ok(None) => {}
        Err(MembershipError::NoSuccessor(_)) => {
            tracing::info!(group_id, "no node is available to take over leadership")
        }
        Err(error) => tracing::info!(group_id, %error, "failed to transfer leadership"),
    }
}

/// A listener for SIGTERM and SIGINT.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    terminations: u8,
    interruptions: u8,
}

impl Signals {
    /// Installs the signal handlers, so that SIGTERM and SIGINT no longer terminate the process directly.
    pub fn listen() -> std::io::Result<Signals> {
        Signals::listen_for(SignalKind::terminate(), SignalKind::interrupt())
    }

    fn listen_for(terminate: SignalKind, interrupt: SignalKind) -> std::io::Result<Signals> {
        Ok(Signals { terminate: signal(terminate)?, interrupt: signal(interrupt)?, terminations: 0, interruptions: 0 })
    }

    async fn received(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => self.terminations += 1,
            _ = self.interrupt.recv() => self.interruptions += 1,
        }
    }

    /// Waits until the same signal has arrived twice. One of each is a single request: Ctrl-C sends SIGINT to both the
    /// node and a supervisor such as `dwell dev`, which then sends SIGTERM.
    async fn repeated(&mut self) {
        while self.terminations < 2 && self.interruptions < 2 {
            self.received().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use rustix::process::{self, getpid, kill_process};

    use super::*;

    #[tokio::test]
    async fn only_a_repeated_signal_cuts_draining_short() {
        // Handlers stay installed, so the real signals would no longer stop the test process.
        let mut signals = Signals::listen_for(SignalKind::user_defined1(), SignalKind::user_defined2()).unwrap();
        for sent in [process::Signal::USR2, process::Signal::USR1] {
            kill_process(getpid(), sent).unwrap();
            signals.received().await;
        }
        assert!(signals.repeated().now_or_never().is_none());
        kill_process(getpid(), process::Signal::USR2).unwrap();
        signals.repeated().await;
    }
}
