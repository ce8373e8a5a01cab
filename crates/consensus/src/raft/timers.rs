//! Starts and stops a replica's heartbeat and election timers. Used by [hibernation](crate::replica::hibernation).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::handle::Raft;
use super::recovery_gate::RecoveryGate;

/// How long a leader keeps sending heartbeats after a call to [`RaftTimers::require_heartbeats`].
const HEARTBEAT_HOLD: Duration = Duration::from_secs(1);

/// Whether a Raft group's heartbeat and election timers are running on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimerMode {
    /// The timers run continuously, as in standard Raft. The system group is always in this mode.
    Running,
    /// The timers are stopped, because peers report that the leader is alive and can reach a majority.
    Suspended,
    /// The timers are needed, but the group must wait its turn, because only a limited number of groups may run their
    /// timers concurrently.
    Waiting,
}

/// A node-wide flag that is set when a replica has changed and its hibernation status must be reevaluated. Cheap to
/// clone.
#[derive(Debug, Clone, Default)]
pub struct Activity(Arc<AtomicBool>);

impl Activity {
    /// Returns whether any replica's hibernation status needs to be reevaluated, and clears the flag.
    pub fn take_changed(&self) -> bool {
        self.0.swap(false, Ordering::Acquire)
    }
}

/// A handle for starting and stopping one replica's heartbeat and election timers. Cheap to clone.
#[derive(Clone)]
pub struct RaftTimers(Arc<Inner>);

struct Inner {
    raft: Raft,
    gate: RecoveryGate,
    timers: watch::Sender<TimerMode>,
    needed_at: Mutex<Option<Instant>>,
    has_changed: AtomicBool,
    activity: Activity,
}

impl RaftTimers {
    /// Creates a handle for a replica whose timers are currently running.
    pub fn new(raft: &Raft, gate: RecoveryGate, activity: Activity) -> RaftTimers {
        RaftTimers(Arc::new(Inner {
            raft: raft.clone(),
            gate,
            timers: watch::Sender::new(TimerMode::Running),
            needed_at: Mutex::default(),
            has_changed: AtomicBool::default(),
            activity,
        }))
    }

    /// Returns the node-wide flag that is set whenever any replica changes.
    pub fn activity(&self) -> &Activity {
        &self.0.activity
    }

    /// Returns the current mode.
    pub fn mode(&self) -> TimerMode {
        *self.0.timers.borrow()
    }

    /// Starts or stops the timers.
    pub fn set(&self, timers: TimerMode) {
        self.0.timers.send_if_modified(|present| {
            // Each call to a switch wakes Raft.
            if std::mem::replace(present, timers) == timers {
                return false;
            }

            let is_running = timers == TimerMode::Running;
            self.0.raft.runtime_config().tick(is_running);
            self.0.gate.pause_elections(&self.0.raft, !is_running);
            true
        });
    }

    /// Temporarily forces the leader to send heartbeats, in order to detect which members are responsive.
    pub(crate) fn require_heartbeats(&self) {
        *self.0.needed_at.lock() = Some(Instant::now());
        self.set(TimerMode::Running);
        self.mark_changed();
    }

    pub(crate) fn needs_heartbeats(&self) -> bool {
        self.0.needed_at.lock().is_some_and(|at| at.elapsed() < HEARTBEAT_HOLD)
    }

    /// Marks this replica as changed, so that its hibernation status is reevaluated.
    pub(crate) fn mark_changed(&self) {
        self.0.has_changed.store(true, Ordering::Relaxed);
        self.0.activity.0.store(true, Ordering::Release);
    }

    /// Returns whether this replica has changed since the last call, and clears the flag.
    pub(crate) fn take_changed(&self) -> bool {
        self.0.has_changed.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn watch(&self) -> watch::Receiver<TimerMode> {
        self.0.timers.subscribe()
    }
}
