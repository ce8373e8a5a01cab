//! A namespace's copy of the users' write patterns. The leader maintains it, because only the system Raft group stores
//! users.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use crate::command::DEFAULT_EXCHANGE_ALIAS;
use crate::name_pattern::NamePattern;
use crate::record::WriteGrantRecord;
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, decode};

/// The write patterns, by user name.
#[derive(Debug)]
pub(crate) struct WriteGrants(BTreeMap<String, Grant>);

#[derive(Debug)]
struct Grant {
    pattern: String,
    /// The pattern is compiled on first use, because most users own no queue that needs it.
    compiled: OnceLock<Option<NamePattern>>,
}

impl WriteGrants {
    pub fn load(store: &impl StoreRead) -> StoreResult<WriteGrants> {
        let mut grants = WriteGrants(BTreeMap::new());
        store.for_each(Table::WriteGrants, |_, value| {
            grants.insert(decode(Table::WriteGrants, value)?);
            Ok(())
        })?;
        Ok(grants)
    }

    /// Returns whether `user` may publish to `queue` through the default exchange. The anonymous user always may.
    pub fn allows(&self, user: &str, queue: &str) -> bool {
        let Some(grant) = self.0.get(user) else { return user.is_empty() };
        let compiled = grant.compiled.get_or_init(|| NamePattern::whole(&grant.pattern).ok());
        compiled.as_ref().is_some_and(|pattern| pattern.is_match(DEFAULT_EXCHANGE_ALIAS) || pattern.is_match(queue))
    }

    /// Returns a copy of the patterns, by user name.
    pub fn patterns(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|(user, grant)| (user.clone(), grant.pattern.clone())).collect()
    }

    /// Replaces a user's pattern. An empty pattern removes the grant.
    pub fn set(&mut self, store: &mut impl Store, user: String, pattern: String) {
        if !pattern.is_empty() {
            let record = WriteGrantRecord { user, pattern };
            store.put_record(Table::WriteGrants, record.user.as_bytes(), &record);
            self.insert(record);
        } else if self.0.remove(&user).is_some() {
            store.delete(Table::WriteGrants, user.as_bytes());
        }
    }

    fn insert(&mut self, record: WriteGrantRecord) {
        self.0.insert(record.user, Grant { pattern: record.pattern, compiled: OnceLock::new() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryStore;

    #[test]
    fn a_grant_covers_matching_queues_or_the_default_exchange_and_survives_a_restart() {
        let mut store = MemoryStore::default();
        let mut grants = WriteGrants::load(&store).unwrap();
        for (user, pattern) in [("ada", ".*"), ("ada", "work"), ("bob", r"amq\.default"), ("eve", ".*"), ("eve", "")] {
            grants.set(&mut store, user.to_owned(), pattern.to_owned());
            assert_eq!(grants.allows(user, "work"), !pattern.is_empty());
        }
        for grants in [grants, WriteGrants::load(&store).unwrap()] {
            let allowed = |queue| ["", "ada", "bob", "eve"].map(|user| grants.allows(user, queue));
            assert_eq!(allowed("work"), [true, true, true, false]);
            assert_eq!(allowed("work-2"), [true, false, true, false]);
        }
    }
}
