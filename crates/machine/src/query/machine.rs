//! Opens a state machine and applies log entries to it.

use crate::apply;
use crate::apply::tick;
use crate::command::{COMMAND_FORMAT, Command, Stamp, UnsupportedFormat};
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
    newest_format: u32,
}

impl Machine {
    /// Loads the state machine from a store. If the store is empty, the state machine starts in its initial state.
    pub fn open(store: &impl StoreRead) -> StoreResult<Machine> {
        Machine::open_supporting(store, COMMAND_FORMAT)
    }

    /// Like [`Machine::open`], but also accepts data and commands of the formats up to `newest_format`.
    pub fn open_supporting(store: &impl StoreRead, newest_format: u32) -> StoreResult<Machine> {
        Ok(Machine { state: State::load(store, newest_format)?, newest_format })
    }

    /// Applies the commands of one log entry in order. `stamp` is the entry's timestamp. All changes are written to the
    /// store before this method returns.
    pub fn apply(
        &mut self,
        store: &mut impl Store,
        stamp: impl Into<Stamp>,
        commands: Vec<Command>,
    ) -> StoreResult<Applied> {
        commands.iter().try_for_each(|command| UnsupportedFormat::check(command.format(), self.newest_format))?;
        let applied = apply::entry(&mut self.state, store, stamp.into(), commands)?;
        self.state.flush(store)?;
        Ok(applied)
    }

    /// Returns the time at which the next timer tick ([`crate::Release`]) is needed, or `None` if no work is pending.
    /// The result may be earlier than necessary, or even in the past, but it is never too late.
    pub fn next_wake_ms(&self) -> Option<u64> {
        tick::next_due_ms(&self.state)
    }

    /// Returns whether routing exceeded a log entry's work budget and continues 1 ms later. Visits every queue.
    pub fn has_deferred_routing(&self) -> bool {
        self.state.queues.any_deferred()
    }

    /// Exempts idle producers from expiry. Clients retire a producer ID by their own clocks, so they would keep using
    /// an ID that a manual clock has expired.
    ///
    /// The setting is neither stored nor replicated. Use it only on a sole replica that is never reopened.
    pub fn keep_idle_producers(&mut self) {
        self.state.producers.keeps_idle = true;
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
