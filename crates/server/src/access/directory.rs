//! The users as this node has applied them.

use std::collections::BTreeMap;
use std::sync::Arc;

use dwell_consensus::group::{Consistency, Group};
use dwell_machine::limits::USERS_MAX;
use dwell_machine::{Proofs, UserRecord};
use tokio::sync::{Mutex, watch};

/// A user.
#[derive(Debug)]
pub struct User {
    pub record: UserRecord,
}

impl User {
    /// True if such a proof is one of this user.
    pub fn proves_by(&self, way: impl Fn(&Proofs) -> bool) -> bool {
        self.record.proofs.as_ref().is_none_or(way)
    }
}

type Users = BTreeMap<String, Arc<User>>;

/// Who there is.
#[derive(Default)]
pub struct Directory {
    users: watch::Sender<Arc<Users>>,
    changes: watch::Sender<()>,
    /// Held while the users are read, so that what was read later is not overwritten by what was read before.
    refreshing: Mutex<()>,
}

impl Directory {
    /// Takes in what this node has applied so far.
    pub async fn refresh(&self, group: &Group) {
        let _refreshing = self.refreshing.lock().await;
        let records = match group.read(Consistency::Stale, |machine| machine.users(None, USERS_MAX)).await {
            Ok(records) => records,
            Err(error) => return tracing::warn!(%error, "the users could not be read"),
        };
        let known = self.users.borrow().clone();
        let users: Users = records
            .into_iter()
            .map(|record| match known.get(&record.name) {
                Some(user) if user.record == record => (record.name, user.clone()),
                _ => (record.name.clone(), Arc::new(User { record })),
            })
            .collect();
        let is_same = users.len() == known.len() && users.values().zip(known.values()).all(|(a, b)| Arc::ptr_eq(a, b));
        if !is_same {
            self.users.send_replace(Arc::new(users));
            self.changes.send_replace(());
        }
    }

    /// Marked as changed whenever there are other users than before.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// A user by name.
    pub fn find(&self, name: &str) -> Option<Arc<User>> {
        self.users.borrow().get(name).cloned()
    }

    /// True as long as there are none.
    pub fn is_empty(&self) -> bool {
        self.users.borrow().is_empty()
    }

    /// Returns how a user differs from this earlier record, if at all.
    pub fn change_of(&self, user: &Arc<User>) -> Option<Changed> {
        match self.users.borrow().get(&user.record.name) {
            // Pointers first: a user may have many permissions.
            Some(now) if Arc::ptr_eq(now, user) || now.record == user.record => None,
            Some(now) if is_same_login(&now.record, &user.record) => Some(Changed::Permission),
            _ => Some(Changed::Login),
        }
    }

    /// Waits until a user differs from this earlier record.
    pub async fn changed(&self, user: &Arc<User>) -> Changed {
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
    one.created_at_ms == other.created_at_ms && one.passwords == other.passwords
}

/// What is another than it was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Changed {
    /// What the user may do.
    Permission,
    /// The user is gone, or has another password.
    Login,
    /// The user is what it was, and its token or certificate proves nothing any more.
    Expired,
}
