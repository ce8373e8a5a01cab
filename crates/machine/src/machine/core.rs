//! Opens a state machine and applies log entries to it.

use crate::apply;
use crate::apply::tick;
use crate::command::{Command, Stamp};
use crate::reply::Applied;
use crate::state::{Catalog, State};
use crate::store::{MemoryStore, Store, StoreRead, StoreResult};

/// The state machine of one namespace.
///
/// The caller must:
/// - apply each log entry exactly once and in order, to a store that contains the changes of all earlier entries and no
///   others;
/// - discard and reopen the state machine after a [`StoreError`](crate::StoreError).
#[derive(Debug)]
pub struct Machine {
    pub(super) state: State,
}

impl Machine {
    /// Loads the state machine from a store. If the store is empty, the state machine starts in its initial state.
    pub fn open(store: &impl StoreRead) -> StoreResult<Machine> {
        Ok(Machine { state: State::load(store)? })
    }

    /// Applies the commands of one log entry in order. `stamp` is the entry's timestamp. All changes are written to the
    /// store before this method returns.
    pub fn apply(
        &mut self,
        store: &mut impl Store,
        stamp: impl Into<Stamp>,
        commands: Vec<Command>,
    ) -> StoreResult<Applied> {
        let applied = apply::entry(&mut self.state, store, stamp.into(), commands)?;
        self.state.flush(store)?;
        Ok(applied)
    }

    /// Returns the time at which the next timer tick ([`crate::Release`]) is needed, or `None` if no work is pending.
    /// The result may be earlier than necessary, or even in the past, but it is never too late.
    pub fn next_wake_ms(&self) -> Option<u64> {
        tick::next_due_ms(&self.state)
    }

    /// Applies [catalog commands](Command::is_catalog_command) to a copy of the namespace catalog and returns the copy.
    pub fn catalog_after(&self, commands: Vec<Command>) -> StoreResult<Catalog> {
        let mut store = MemoryStore::default();
        self.state.catalog.copy_to(&mut store);
        let mut trial = Machine::open(&store)?;
        trial.apply(&mut store, self.now_ms(), commands)?;
        Ok(trial.state.catalog)
    }
}
