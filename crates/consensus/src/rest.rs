//! The switch by which a group that has nothing to do stops its heartbeats and its election timer. Who throws it, and when, is
//! decided in [`crate::resting`].

use std::sync::Arc;

use openraft::ReadPolicy;
use tokio::sync::watch;

use crate::types::Raft;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Awake,
    Resting,
    /// Awake, and a leader's lease may be over still.
    Woken,
}

/// Whether a group rests on this node; cheap to clone.
#[derive(Clone)]
pub struct Rest {
    raft: Raft,
    state: Arc<watch::Sender<State>>,
}

/// Tells when a group begins or ends to rest.
pub(crate) struct RestWatch(watch::Receiver<State>);

impl Rest {
    /// Of a group that is awake.
    pub fn of(raft: &Raft) -> Rest {
        Rest { raft: raft.clone(), state: Arc::new(watch::Sender::new(State::Awake)) }
    }

    /// True while this node neither sends heartbeats for the group, nor misses them.
    pub fn is_resting(&self) -> bool {
        *self.state.borrow() == State::Resting
    }

    pub(crate) fn begin(&self) {
        self.state.send_if_modified(|state| {
            self.raft.runtime_config().tick(false);
            std::mem::replace(state, State::Resting) != State::Resting
        });
    }

    pub(crate) fn wake(&self) {
        self.state.send_if_modified(|state| {
            let was_resting = *state == State::Resting;
            if was_resting {
                self.raft.runtime_config().tick(true);
                *state = State::Woken;
            }
            was_resting
        });
    }

    /// Wakes a leader that has rested, and has its lease renewed: openraft takes no entry without one.
    pub(crate) async fn wake_to_write(&self) {
        if *self.state.borrow() == State::Awake {
            return;
        }
        self.wake();
        // If no majority answers, the entry is refused, and its callers are told.
        if self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.is_ok() {
            self.state.send_if_modified(|state| {
                if *state == State::Woken {
                    *state = State::Awake;
                }
                false
            });
        }
    }

    pub(crate) fn watch(&self) -> RestWatch {
        RestWatch(self.state.subscribe())
    }
}

impl RestWatch {
    pub fn is_resting(&mut self) -> bool {
        *self.0.borrow_and_update() == State::Resting
    }

    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending().await
        }
    }
}
