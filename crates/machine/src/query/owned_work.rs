//! Lists the schedules and push queues whose owners the leader must check.

use std::ops::Bound;

use super::machine::Machine;
use super::push::PushQueue;
use crate::command::{Owner, Suspension, WorkKind};

/// A schedule or a push queue, with everything that decides whether it may run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnedWork {
    /// The ID of the schedule or queue.
    pub id: u64,
    /// The name of the schedule or queue.
    pub name: String,
    /// The action that the work performs for its owner.
    pub action: WorkAction,
    /// The user for whom the work runs.
    pub owner: Owner,
    /// The cluster time since which a schedule has had this owner. Always 0 for a push queue.
    pub owned_since_ms: u64,
    /// The stored reason why the work does not run.
    pub suspension: Option<Suspension>,
}

/// The action that work takes in its owner's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkAction {
    /// A schedule publishes.
    Publish {
        /// The exchange, or empty for the default exchange.
        exchange: String,
        /// The routing key.
        routing_key: String,
    },
    /// A push queue's messages are consumed.
    Consume,
}

impl OwnedWork {
    /// Returns whether the work is a schedule or a push.
    pub fn kind(&self) -> WorkKind {
        match self.action {
            WorkAction::Publish { .. } => WorkKind::Schedule,
            WorkAction::Consume => WorkKind::Push,
        }
    }
}

impl From<&PushQueue> for OwnedWork {
    fn from(queue: &PushQueue) -> OwnedWork {
        OwnedWork {
            id: queue.id,
            name: queue.name.clone(),
            action: WorkAction::Consume,
            owner: queue.owner.clone(),
            owned_since_ms: 0,
            suspension: queue.suspension,
        }
    }
}

impl Machine {
    /// Returns up to `limit` schedules or push queues whose IDs are greater than `after`, in the order of their IDs.
    pub fn owned_work(&self, kind: WorkKind, after: u64, limit: usize) -> Vec<OwnedWork> {
        let ids = (Bound::Excluded(after), Bound::Unbounded);
        if kind == WorkKind::Push {
            let queues = self.state.queues.pushed().range(ids).filter_map(|id| self.push_queue(*id));
            return queues.take(limit).map(|queue| OwnedWork::from(&queue)).collect();
        }
        let schedules = self.state.schedules.by_id().range(ids).map(|(id, schedule)| {
            let row = schedule.row();
            let message = &row.definition.message;
            let exchange = message.exchange.clone();
            let routing_key = message.routing_key.clone();
            OwnedWork {
                id: *id,
                name: row.name.clone(),
                action: WorkAction::Publish { exchange, routing_key },
                owner: row.owner(),
                owned_since_ms: row.created_at_ms.max(row.transferred_at_ms),
                suspension: Suspension::from_stored(row.suspension),
            }
        });
        schedules.take(limit).collect()
    }
}
