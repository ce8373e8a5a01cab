//! Looks at what queues hold. No entry is applied meanwhile, so those who ask take turns.

use dwell_consensus::group::{Consistency, Group, ReadError};
use dwell_consensus::proposer::Party;
use dwell_machine::Machine;
use dwell_shares::Share;
use dwell_storage::state::StateStore;

use super::Services;
use crate::asker::party;

/// The right to one of them.
pub(super) struct Look<'a> {
    group: &'a Group,
    consistency: Consistency,
    turn: Share<Party>,
}

impl Services {
    /// Waits for the turn of the party on whose behalf this task works.
    pub(super) async fn look(&self, consistency: Consistency) -> Look<'_> {
        Look { group: &self.group, consistency, turn: self.under_way.look(party()).await }
    }
}

impl Look<'_> {
    /// As [`Group::read_rows`].
    pub(super) async fn at<V: Send + 'static>(
        self,
        read: impl FnOnce(&Machine, &StateStore) -> V + Send + 'static,
    ) -> Result<V, ReadError> {
        let Look { group, consistency, turn } = self;
        // The reading is done even if its call is given up, so the turn goes with it, and comes back with what was read.
        let (value, _turn) = group.read_rows(consistency, move |machine, store| (read(machine, store), turn)).await?;
        Ok(value)
    }
}
