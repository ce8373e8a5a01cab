//! The leader's timer service: it sleeps until the machine wants a pulse, and proposes one. Beside that it works off the schedules that
//! stand in line.
//!
//! It keeps no list of its own. When something may be due next is derived from the stored state by the
//! machine, on every node and after every entry, so a new leader, a restart or an earlier message need no
//! special care: the wake-up time changes, and the service sleeps anew.

use std::sync::Arc;
use std::time::Duration;

use dwell_machine::{Command, FireSchedules, Release};
use futures::future::BoxFuture;
use tokio::sync::watch;

use crate::clock::ClusterClock;
use crate::leadership::Leadership;
use crate::proposer::Proposer;

/// Longest sleep: machine time may change its pace meanwhile, which a sleeping task does not see.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// Pause after a pulse that did not get through.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A precondition for the proposals of the timer service.
pub trait TimerGate: Send + Sync {
    /// Waits until timers and schedules may fire.
    fn opened(&self) -> BoxFuture<'_, ()>;
}

/// Runs until the node stops. `next_wake_ms` is what the machine last asked for.
pub(crate) async fn run(
    proposer: Proposer,
    gate: Option<Arc<dyn TimerGate>>,
    clock: ClusterClock,
    mut next_wake_ms: watch::Receiver<Option<u64>>,
    mut leadership: watch::Receiver<Leadership>,
) {
    let mut pulsed_in = None;
    loop {
        let (leads, term) = {
            let leadership = leadership.borrow_and_update();
            (leadership.is_local, leadership.term)
        };
        let wake_at_ms = *next_wake_ms.borrow_and_update();
        // The first pulse of a leadership goes out at once: it makes the entry that detaches the former
        // leader's consumers, even if nobody else proposes anything.
        // So does the first one after machine time was set: a namespace's machine learns of that by an entry.
        let era = (term, clock.settings());
        let pulse_now = leads && pulsed_in != Some(era);
        let sleep = match (leads, wake_at_ms) {
            _ if pulse_now => Duration::ZERO,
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
        match proposer.propose(Command::Release(Release {})).await {
            Ok(_) => pulsed_in = Some(era),
            Err(error) => {
                tracing::debug!(%error, "release pulse did not get through");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Runs until the node stops. Unlike pulses these commands take turns with those of users, and no pulse waits for them.
pub(crate) async fn fire_schedules(
    proposer: Proposer,
    gate: Option<Arc<dyn TimerGate>>,
    mut any_in_line: watch::Receiver<bool>,
    mut leadership: watch::Receiver<Leadership>,
) {
    for turn in 0.. {
        let Ok(()) = any_in_line.wait_for(|any| *any).await.map(drop) else { return };
        let Ok(()) = leadership.wait_for(|now| now.is_local).await.map(drop) else { return };
        if let Some(gate) = &gate {
            gate.opened().await;
        }
        if let Err(error) = proposer.propose(Command::FireSchedules(FireSchedules { turn })).await {
            tracing::debug!(%error, "a turn of schedules did not get through");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
