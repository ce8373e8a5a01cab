//! The sessions of the web console. An expired session stays here until the next login.

use std::sync::Arc;

use crate::command::{ConsoleSession, ConsoleSessionsById};
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, decode};

/// All console sessions. There are none except in the system Raft group.
#[derive(Debug)]
pub(crate) struct ConsoleSessions(Arc<ConsoleSessionsById>);

impl ConsoleSessions {
    pub fn load(store: &impl StoreRead) -> StoreResult<ConsoleSessions> {
        let mut sessions = ConsoleSessionsById::new();
        store.for_each(Table::ConsoleSessions, |_, value| {
            let session: ConsoleSession = decode(Table::ConsoleSessions, value)?;
            sessions.insert(session.id.clone(), session);
            Ok(())
        })?;
        Ok(ConsoleSessions(Arc::new(sessions)))
    }

    pub fn by_id(&self) -> &Arc<ConsoleSessionsById> {
        &self.0
    }

    /// Adds a session. At the limit, another one is evicted.
    pub fn open(&mut self, store: &mut impl Store, session: ConsoleSession) {
        if let Some(evicted) = ConsoleSession::next_evicted(&self.0) {
            self.end(store, |session| session.id == evicted);
        }
        store.put_record(Table::ConsoleSessions, session.id.as_bytes(), &session);
        Arc::make_mut(&mut self.0).insert(session.id.clone(), session);
    }

    /// Records activity in a session, unless later activity is known.
    pub fn touch(&mut self, store: &mut impl Store, id: &str, at_ms: u64) {
        if let Some(session) = Arc::make_mut(&mut self.0).get_mut(id).filter(|session| session.used_at_ms < at_ms) {
            session.used_at_ms = at_ms;
            store.put_record(Table::ConsoleSessions, id.as_bytes(), &*session);
        }
    }

    /// Removes and returns the sessions that match.
    pub fn end(&mut self, store: &mut impl Store, matches: impl Fn(&ConsoleSession) -> bool) -> Vec<ConsoleSession> {
        let ended: Vec<_> = self.0.values().filter(|session| matches(session)).cloned().collect();
        for session in &ended {
            store.delete(Table::ConsoleSessions, session.id.as_bytes());
            Arc::make_mut(&mut self.0).remove(&session.id);
        }
        ended
    }
}
