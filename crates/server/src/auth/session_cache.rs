//! This node's copy of the console sessions, and its changes to them that are not yet committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dwell_machine::{Command, ConsoleSession, ConsoleSessionsById, EndConsoleSessions, TouchConsoleSessions};
use tokio::time::Instant;

/// How often a session's activity is committed per idle timeout. Other nodes may see it expire one interval early.
const TOUCHES_PER_TIMEOUT: u64 = 30;
/// How long a node honors replicated sessions after it last knew its copy to be current. This outlasts a failover.
const STALENESS_MAX: Duration = Duration::from_secs(30);

/// The console sessions as this node sees them. Each collection is bounded by the limit on sessions.
#[derive(Default)]
pub struct SessionCache {
    replicated: Arc<ConsoleSessionsById>,
    /// The last time at which `replicated` was known to be current, or `None` if it has not been since the start.
    current_at: Option<Instant>,
    /// The last activity on this node in replicated sessions.
    used_at_ms: BTreeMap<String, u64>,
    /// The replicated sessions whose logout is not yet committed.
    ended: BTreeSet<String>,
    /// The sessions that were opened without a quorum, and that no other node knows.
    local: ConsoleSessionsById,
    /// The digests of this node's signing keys at the last check.
    keys: Vec<Vec<u8>>,
}

impl SessionCache {
    /// Replaces the copy of the replicated sessions.
    pub fn load(&mut self, replicated: Arc<ConsoleSessionsById>) {
        self.used_at_ms.retain(|id, at_ms| replicated.get(id).is_some_and(|session| session.used_at_ms < *at_ms));
        self.replicated = replicated;
    }

    /// Notes that the copy was current at `at`. Only such a copy proves that a logout has been committed.
    pub fn mark_current(&mut self, at: Instant) {
        self.current_at = self.current_at.max(Some(at));
        self.ended.retain(|id| self.replicated.contains_key(id));
    }

    /// Returns whether there are replicated sessions that this node refuses, because they may have ended elsewhere.
    pub fn is_suspended(&self) -> bool {
        !self.replicated.is_empty() && self.current_at.is_none_or(|at| at.elapsed() >= STALENESS_MAX)
    }

    /// Returns the IDs of the sessions whose logout is not yet committed.
    pub fn logouts(&self) -> &BTreeSet<String> {
        &self.ended
    }

    /// Adds the logouts that were pending before a restart.
    pub fn restore_logouts(&mut self, ids: BTreeSet<String>) {
        self.ended.extend(ids);
    }

    /// Returns a session that has neither ended nor expired, and is not suspended.
    pub fn find(&self, id: &str, now_ms: u64) -> Option<ConsoleSession> {
        let mut session =
            self.replicated.get(id).filter(|_| !self.is_suspended()).or_else(|| self.local.get(id))?.clone();
        session.used_at_ms = self.used_at_ms.get(id).copied().unwrap_or(session.used_at_ms);
        (session.expires_at_ms() > now_ms && !self.ended.contains(id)).then_some(session)
    }

    /// Returns the number of open sessions.
    pub fn count(&self, now_ms: u64) -> usize {
        self.replicated.keys().chain(self.local.keys()).filter_map(|id| self.find(id, now_ms)).count()
    }

    /// Records activity in a session, if it is open.
    pub fn touch(&mut self, id: &str, now_ms: u64) {
        if self.find(id, now_ms).is_none() {
            return;
        }
        if let Some(session) = self.local.get_mut(id) {
            session.used_at_ms = now_ms;
        } else {
            self.used_at_ms.insert(id.to_owned(), now_ms);
        }
    }

    /// Ends a session on this node. Returns its user, or `None` if it is unknown or had already been ended.
    pub fn end(&mut self, id: &str) -> Option<String> {
        match self.replicated.get(id) {
            Some(session) => self.ended.insert(id.to_owned()).then(|| session.user.clone()),
            None => self.local.remove(id).map(|session| session.user),
        }
    }

    /// Ends the sessions whose signing key has been removed, so that restoring the key does not revive them.
    ///
    /// A key that is not among `keys` may also be so new that only other nodes have it. It counts as removed if this node
    /// had it at the last check, or if the session is older than the node's start at `started_at_ms`.
    pub fn end_revoked(&mut self, keys: Vec<Vec<u8>>, started_at_ms: u64) {
        let is_revoked = |session: &ConsoleSession| {
            let key = &session.token_key;
            !key.is_empty() && !keys.contains(key) && (self.keys.contains(key) || session.created_at_ms < started_at_ms)
        };
        self.local.retain(|_, session| !is_revoked(session));
        self.ended.extend(self.replicated.iter().filter(|(_, session)| is_revoked(session)).map(|(id, _)| id.clone()));
        self.keys = keys;
    }

    /// Returns whether other nodes know a session.
    pub fn is_replicated(&self, id: &str) -> bool {
        self.replicated.contains_key(id)
    }

    /// Opens a session that only this node knows.
    pub fn open_local(&mut self, session: ConsoleSession) {
        if let Some(evicted) = ConsoleSession::next_evicted(&self.local) {
            self.local.remove(&evicted);
        }
        self.local.insert(session.id.clone(), session);
    }

    /// Ends the sessions that only this node knows.
    pub fn end_local(&mut self) {
        self.local.clear();
    }

    /// Returns the next command to commit. There always is one while local sessions exist, to detect a quorum.
    pub fn pending(&self) -> Option<Command> {
        if !self.ended.is_empty() {
            let ids = self.ended.iter().cloned().collect();
            return Some(Command::EndConsoleSessions(EndConsoleSessions { ids, user: String::new() }));
        }
        let is_due = self.used_at_ms.iter().any(|(id, at_ms)| {
            self.replicated.get(id).is_some_and(|it| *at_ms > it.used_at_ms + it.idle_timeout_ms / TOUCHES_PER_TIMEOUT)
        });
        (is_due || !self.local.is_empty())
            .then(|| Command::TouchConsoleSessions(TouchConsoleSessions { used_at_ms: self.used_at_ms.clone() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicated(used_at_ms: u64) -> Arc<ConsoleSessionsById> {
        let session = ConsoleSession { used_at_ms, idle_timeout_ms: 300, lifetime_ms: 1000, ..Default::default() };
        Arc::new([("id".to_owned(), session)].into())
    }

    fn current() -> SessionCache {
        SessionCache { current_at: Some(Instant::now()), ..SessionCache::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stale_copy_suspends_replicated_sessions_but_not_local_ones() {
        let mut cache = SessionCache::default();
        cache.load(replicated(0));
        cache.open_local(ConsoleSession { id: "local".into(), ..replicated(0)["id"].clone() });
        let open = |cache: &SessionCache| ["id", "local"].map(|id| cache.find(id, 5).is_some());
        assert_eq!(open(&cache), [false, true], "a restart must not extend the limit");
        for _ in 0..2 {
            cache.mark_current(Instant::now());
            tokio::time::advance(STALENESS_MAX / 2).await;
            assert_eq!(open(&cache), [true, true]);
            tokio::time::advance(STALENESS_MAX / 2).await;
            assert_eq!(open(&cache), [false, true]);
        }
    }

    #[test]
    fn a_restored_logout_survives_the_replay_of_the_log() {
        let mut cache = SessionCache::default();
        cache.restore_logouts(["id".to_owned()].into());
        cache.load(Arc::default());
        cache.load(replicated(0));
        cache.mark_current(Instant::now());
        assert!(cache.find("id", 5).is_none() && cache.pending().is_some());
    }

    #[test]
    fn activity_counts_at_once_and_is_committed_coarsely() {
        let mut cache = current();
        cache.load(replicated(0));
        cache.touch("id", 10);
        assert!(cache.find("id", 309).is_some() && cache.pending().is_none());
        cache.touch("id", 11);
        assert!(matches!(cache.pending(), Some(Command::TouchConsoleSessions(_))));
        cache.load(replicated(11));
        cache.touch("id", 311);
        assert!(cache.find("id", 311).is_none() && cache.pending().is_none(), "an idle session stays expired");
    }

    #[test]
    fn a_logout_is_pending_until_it_is_committed() {
        let mut cache = current();
        cache.load(replicated(0));
        cache.end("id");
        cache.load(replicated(5));
        assert!(cache.find("id", 5).is_none());
        assert!(matches!(cache.pending(), Some(Command::EndConsoleSessions(_))));
        cache.load(Arc::default());
        cache.mark_current(Instant::now());
        assert!(cache.end("id").is_none() && cache.pending().is_none());
    }

    #[test]
    fn a_removed_key_ends_its_sessions_for_good_but_a_late_key_does_not() {
        for (first_key, started_at_ms, is_ended) in [(1, 0, true), (2, 5, true), (2, 0, false)] {
            let session = ConsoleSession { token_key: vec![1], ..replicated(0)["id"].clone() };
            let mut cache = current();
            cache.load(Arc::new([("id".to_owned(), session)].into()));
            for key in [first_key, 2, 1] {
                cache.end_revoked(vec![vec![key]], started_at_ms);
            }
            assert_eq!((cache.find("id", 5).is_none(), cache.pending().is_some()), (is_ended, is_ended));
        }
    }
}
