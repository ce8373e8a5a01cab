//! Forwards the results of applied entries to the server, the cluster clock and the timer service.

use std::sync::Arc;

use dwell_machine::{Effect, Machine, Released};
use tokio::sync::watch;

use crate::clock::ClusterClock;
use crate::peer::announcements::Announcements;
use crate::raft::state_machine::ApplyObserver;

/// A receiver for the side effects of committed log entries. Its methods are called in log order as soon as the changes
/// are visible to readers. They must not block.
pub trait EffectSink: Send + Sync + 'static {
    /// Handles the effects of applied entries. `released` lists the scheduled messages that have just become ready.
    fn effects(&self, effects: Vec<Effect>, released: Vec<Released>);

    /// Called when a snapshot has replaced the entire contents of the state machine.
    fn replaced(&self) {}
}

pub(super) struct Observer {
    pub next_wake: watch::Sender<Option<u64>>,
    pub schedules_pending: watch::Sender<bool>,
    pub effects: Arc<dyn EffectSink>,
    pub clock: ClusterClock,
    /// The handle for announcing which command format this namespace has applied. It is `None` for the system group,
    /// because the cluster monitor announces that group's format.
    pub namespace_announcements: Option<Announcements>,
}

impl Observer {
    fn publish(&self, machine: &Machine) {
        match &self.namespace_announcements {
            None => self.clock.applied(machine.now_ms(), machine.time_changes()),
            Some(announcements) => {
                self.clock.applied_in_namespace(machine.now_ms(), machine.time_changes());
                announcements.record_applied(machine.command_format_applied());
            }
        }
        // Deferred routing is already due, but its timer is 1 ms ahead, which a stopped clock would never reach.
        if let Some(manual) = self.clock.manual().filter(|_| machine.has_deferred_routing()) {
            manual.advance_to(machine.now_ms() + 1);
        }
        let next_wake_ms = machine.next_wake_ms();
        self.next_wake.send_if_modified(|current| std::mem::replace(current, next_wake_ms) != next_wake_ms);
        let any_pending = machine.has_schedules_pending();
        self.schedules_pending.send_if_modified(|current| std::mem::replace(current, any_pending) != any_pending);
    }
}

impl ApplyObserver for Observer {
    fn applied(&self, effects: Vec<Effect>, released: Vec<Released>, machine: &Machine) {
        if !effects.is_empty() || !released.is_empty() {
            self.effects.effects(effects, released);
        }
        self.publish(machine);
    }

    fn replaced(&self, machine: &Machine) {
        self.effects.replaced();
        self.publish(machine);
    }
}
