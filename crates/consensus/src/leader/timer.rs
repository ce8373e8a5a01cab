//! The leader's timer service. When a timer is due, the service proposes a *tick*, which is a command that advances the
//! state machine's time. The service also fires pending schedules.
//!
//! The service does not track individual timers. Instead, every node's state machine computes the next wake-up time
//! after applying each entry, and the service sleeps until that time. No special handling is needed when the leader
//! changes, a node restarts, or a message with an earlier due time arrives.

use std::sync::Arc;
use std::time::Duration;

use dwell_machine::{Command, FireSchedules, Release};
use futures::future::BoxFuture;
use tokio::sync::watch;

use crate::clock::ClusterClock;
use crate::proposer::Proposer;
use crate::raft::leadership::Leadership;

/// The maximum duration of one sleep. The timer task must wake up regularly, because the rate of cluster time can
/// change while it sleeps.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// The delay before retrying a failed proposal.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A gate that can temporarily prevent timers and schedules from firing.
pub trait TimerGate: Send + Sync {
    /// Waits until timers and schedules may fire.
    fn opened(&self) -> BoxFuture<'_, ()>;
}

/// Proposes a tick command whenever a timer is due, to advance the state machine's time. Runs until the node stops.
/// `next_wake_ms` is the time at which the next timer is due.
pub(crate) async fn run(
    proposer: Proposer,
    gate: Option<Arc<dyn TimerGate>>,
    clock: ClusterClock,
    mut next_wake_ms: watch::Receiver<Option<u64>>,
    mut leadership: watch::Receiver<Leadership>,
) {
    let mut ticked_in = None;
    loop {
        let (leads, term) = {
            let leadership = leadership.borrow_and_update();
            (leadership.is_local, leadership.term)
        };
        let wake_at_ms = *next_wake_ms.borrow_and_update();
        // Propose a tick command immediately after becoming leader, so that the previous leader's consumers are
        // detached even if the group is idle. Do the same after cluster time is set, because a namespace's state
        // machine sees the new time only when it applies a log entry.
        let era = (term, clock.settings());
        let tick_now = leads && ticked_in != Some(era);
        let sleep = match (leads, wake_at_ms) {
            _ if tick_now => Duration::ZERO,
            // Sleeping does not bring a manual clock closer to the timer. The call that advances it proposes the ticks.
            (true, Some(wake_at_ms)) if clock.manual().is_some_and(|manual| manual.now_ms() < wake_at_ms) => SLEEP_MAX,
            (true, Some(wake_at_ms)) => Duration::from_millis(wake_at_ms.saturating_sub(clock.now_ms())).min(SLEEP_MAX),
            _ => {
                tokio::select! {
                    changed = next_wake_ms.changed() => if changed.is_err() { return },
                    changed = leadership.changed() => if changed.is_err() { return },
                }
                continue;
            }
        };
        if !sleep.is_zero() {
            tokio::select! {
                () = tokio::time::sleep(sleep) => {}
                changed = next_wake_ms.changed() => if changed.is_err() { return },
                changed = leadership.changed() => if changed.is_err() { return },
            }
            continue;
        }
        if let Some(gate) = &gate {
            gate.opened().await;
        }
        match proposer.propose(Command::Release(Release::default())).await {
            Ok(_) => ticked_in = Some(era),
            Err(error) => {
                tracing::debug!(%error, "failed to propose a release tick");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Proposes commands to fire pending schedules. Runs until the node stops.
///
/// These commands share a fair queue with user commands. Timer commands bypass that queue, so schedules never delay
/// timers.
pub(crate) async fn fire_schedules(
    proposer: Proposer,
    gate: Option<Arc<dyn TimerGate>>,
    mut any_pending: watch::Receiver<bool>,
    mut leadership: watch::Receiver<Leadership>,
) {
    for turn in 0.. {
        let Ok(()) = any_pending.wait_for(|any| *any).await.map(drop) else { return };
        let Ok(()) = leadership.wait_for(|now| now.is_local).await.map(drop) else { return };
        if let Some(gate) = &gate {
            gate.opened().await;
        }
        if let Err(error) = proposer.propose(Command::FireSchedules(FireSchedules { turn })).await {
            tracing::debug!(%error, "failed to fire pending schedules");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
