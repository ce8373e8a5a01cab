//! A local cache of the replicated user records and console sessions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::group::{Consistency, Group};
use dwell_machine::limits::USERS_MAX;
use dwell_machine::{AuthMethods, Machine, UserRecord};
use tokio::sync::{Mutex, watch};

use super::node_identity::built_in_record;
use super::session_cache::SessionCache;

/// A cached user.
#[derive(Debug)]
pub struct User {
    /// The stored record without `confirmed_at_ms`, so that a login does not count as a change of the user.
    pub record: UserRecord,
    /// Whether the user is external, and the provider has not confirmed the account for too long.
    pub has_lapsed: bool,
}

impl User {
    /// Returns whether the user may log in with a given authentication method. `way` must return the field of
    /// `AuthMethods` that corresponds to that method.
    pub fn allows_method(&self, way: impl Fn(&AuthMethods) -> bool) -> bool {
        self.record.auth_methods.as_ref().is_none_or(way)
    }
}

type Users = BTreeMap<String, Arc<User>>;

/// This node's cache of the users.
#[derive(Default)]
pub struct UserDirectory {
    users: watch::Sender<Arc<Users>>,
    changes: watch::Sender<()>,
    pub sessions: watch::Sender<SessionCache>,
    /// A lock that allows only one refresh at a time, so that older data cannot overwrite newer data.
    refreshing: Mutex<()>,
    /// The time after which an external user's login lapses.
    login_lifetime_ms: u64,
}

impl UserDirectory {
    pub fn new(login_lifetime_ms: u64) -> UserDirectory {
        UserDirectory { login_lifetime_ms, ..UserDirectory::default() }
    }

    /// Reloads the users and their sessions from the local state machine. Returns the time until the next login lapses.
    pub async fn refresh(&self, group: &Group) -> Option<Duration> {
        let _refreshing = self.refreshing.lock().await;
        let read = |machine: &Machine| (machine.users(None, USERS_MAX), machine.console_sessions());
        let (records, sessions) = match group.read(Consistency::Stale, read).await {
            Ok(loaded) => loaded,
            Err(error) => {
                tracing::warn!(%error, "failed to load user accounts");
                return None;
            }
        };
        self.sessions.send_modify(|cache| cache.load(sessions));
        let known = self.users.borrow().clone();
        let now_ms = group.clock.now_ms();
        let left_ms = |record: &UserRecord| {
            let lapses_at_ms = record.confirmed_at_ms.max(record.created_at_ms).saturating_add(self.login_lifetime_ms);
            record.external.as_ref().map(|_| lapses_at_ms.saturating_sub(now_ms))
        };
        let next_lapse_ms = records.iter().filter_map(left_ms).filter(|left_ms| *left_ms > 0).min();
        let cached = |record: UserRecord| {
            let has_lapsed = left_ms(&record) == Some(0);
            let record = UserRecord { confirmed_at_ms: 0, ..record };
            match known.get(&record.name) {
                Some(user) if user.record == record && user.has_lapsed == has_lapsed => (record.name, user.clone()),
                _ => (record.name.clone(), Arc::new(User { record, has_lapsed })),
            }
        };
        let users: Users = records.into_iter().map(cached).collect();
        let is_same = users.len() == known.len() && users.values().zip(known.values()).all(|(a, b)| Arc::ptr_eq(a, b));
        if !is_same {
            self.users.send_replace(Arc::new(users));
            self.changes.send_replace(());
        }
        next_lapse_ms.map(Duration::from_millis)
    }

    /// Subscribes to changes to the user cache.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Looks up a stored user by name.
    pub fn find(&self, name: &str) -> Option<Arc<User>> {
        self.users.borrow().get(name).cloned()
    }

    /// Looks up an authenticated caller, which is either a stored user or a built-in identity. Never pass a name from a
    /// client's credentials; use [`Self::find`] for that.
    pub fn find_caller(&self, name: &str) -> Option<Arc<User>> {
        built_in_record(name).map(|record| Arc::new(User { record, has_lapsed: false })).or_else(|| self.find(name))
    }

    /// Returns all users, by name.
    pub fn all(&self) -> Arc<Users> {
        self.users.borrow().clone()
    }

    /// Returns whether the cache contains no users.
    pub fn is_empty(&self) -> bool {
        self.users.borrow().is_empty()
    }

    /// Returns how the user's account has changed since `user` was fetched, or `None` if it has not changed.
    pub fn change_of(&self, user: &Arc<User>) -> Option<Revocation> {
        match self.users.borrow().get(&user.record.name) {
            // Compare pointers first, because comparing records with many permissions is slow.
            Some(now) if Arc::ptr_eq(now, user) || now.record == user.record => None,
            Some(now) if is_same_login(&now.record, &user.record) => Some(Revocation::Permission),
            None if built_in_record(&user.record.name).is_some() => None,
            _ => Some(Revocation::Login),
        }
    }

    /// Waits until the user is modified or removed. `user` is the record to compare against.
    pub async fn changed(&self, user: &Arc<User>) -> Revocation {
        let mut changes = self.changes();
        loop {
            if let Some(changed) = self.change_of(user) {
                return changed;
            }
            // Cannot fail: `self` owns the sender.
            let _ = changes.changed().await;
        }
    }
}

fn is_same_login(one: &UserRecord, other: &UserRecord) -> bool {
    one.id == other.id && one.created_at_ms == other.created_at_ms && one.passwords == other.passwords
}

/// The reason why a login is no longer valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Revocation {
    /// The user's permissions changed.
    Permission,
    /// The user was removed, or the password changed.
    Login,
    /// The user is unchanged, but the token or certificate is no longer valid.
    Expired,
    /// The console session has ended.
    Session,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::node_identity::{MEMBERSHIP_USER, NODE_USER};

    #[test]
    fn the_node_identity_is_a_caller_but_not_a_stored_user() {
        let directory = UserDirectory::default();
        for name in [NODE_USER, MEMBERSHIP_USER] {
            assert!(directory.find(name).is_none(), "a password, token or common name must not select it");
            assert_eq!(directory.change_of(&directory.find_caller(name).unwrap()), None);
        }
    }
}
