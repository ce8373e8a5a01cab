//! The switch by which a namespace's group stops its heartbeats and its election timer. Who throws it, and when, is decided in
//! [`crate::resting`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::types::Raft;

/// How long a leader keeps its heartbeats after somebody has asked who answers them.
const NEEDED_TIME: Duration = Duration::from_secs(1);

/// Whether a group's timers run on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timers {
    /// As in any Raft. Those of the system group always do.
    Running,
    /// They stand: the nodes' reports show that the leader is there, and has a majority.
    Vouched,
    /// They stand, until it is the group's turn.
    Waiting,
}

/// Whether something has happened to any group of a node; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Activity(Arc<AtomicBool>);

impl Activity {
    /// Whether something has, since this was asked last.
    pub fn take_stirred(&self) -> bool {
        self.0.swap(false, Ordering::Acquire)
    }
}

/// Cheap to clone.
#[derive(Clone)]
pub struct Rest(Arc<Inner>);

struct Inner {
    raft: Raft,
    timers: watch::Sender<Timers>,
    needed_at: Mutex<Option<Instant>>,
    is_stirred: AtomicBool,
    activity: Activity,
}

impl Rest {
    /// Of a group whose timers run, on a node with this activity.
    pub fn of(raft: &Raft, activity: Activity) -> Rest {
        let ((needed_at, is_stirred), timers) = (Default::default(), watch::Sender::new(Timers::Running));
        Rest(Arc::new(Inner { raft: raft.clone(), timers, needed_at, is_stirred, activity }))
    }

    /// Of all groups of its node.
    pub fn activity(&self) -> &Activity {
        &self.0.activity
    }

    /// How they are.
    pub fn timers(&self) -> Timers {
        *self.0.timers.borrow()
    }

    /// Lets them run or stand.
    pub fn set(&self, timers: Timers) {
        self.0.timers.send_if_modified(|present| {
            self.0.raft.runtime_config().tick(timers == Timers::Running);
            std::mem::replace(present, timers) != timers
        });
    }

    /// Has a leader send heartbeats for a while: they show who answers.
    pub(crate) fn need(&self) {
        *self.0.needed_at.lock() = Some(Instant::now());
        self.set(Timers::Running);
        self.stir();
    }

    pub(crate) fn is_needed(&self) -> bool {
        self.0.needed_at.lock().is_some_and(|at| at.elapsed() < NEEDED_TIME)
    }

    /// Something has happened: the group is to be looked at.
    pub(crate) fn stir(&self) {
        self.0.is_stirred.store(true, Ordering::Relaxed);
        self.0.activity.0.store(true, Ordering::Release);
    }

    /// Whether something has, since this was asked last.
    pub(crate) fn take_stirred(&self) -> bool {
        self.0.is_stirred.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Timers> {
        self.0.timers.subscribe()
    }
}
