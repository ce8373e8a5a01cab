//! Replicates the users' write patterns into a namespace's state machine.
//!
//! The state machine needs the patterns to authorize dead letters that are routed by their own key. It cannot read
//! them from the user cache, which differs between replicas.

use std::collections::BTreeMap;

use dwell_consensus::group::{Consistency, Group};
use dwell_machine::{Command, Machine, SetWriteGrants};

use crate::auth::Access;
use crate::broker::error::RequestError;
use crate::broker::resources::Resources;

/// The maximum number of patterns per command, which bounds the size of a log entry.
const BATCH_MAX: usize = 100;

/// Write patterns, by user name.
type Patterns = BTreeMap<String, String>;

/// Keeps a namespace's write grants equal to its users' write patterns.
#[derive(Clone)]
pub struct WriteGrants {
    group: Group,
    access: Access,
}

impl WriteGrants {
    pub fn new(resources: &Resources) -> Self {
        Self { group: resources.group.clone(), access: resources.access.clone() }
    }

    /// Proposes the patterns that have changed, if any. Returns false if the caller must retry, because the user cache
    /// may be stale. The grants that differ from it are then withdrawn, which retains their dead letters.
    ///
    /// Only one task per replica may call this. Otherwise, an older pattern could overwrite a newer one.
    pub async fn replicate(&self, consistency: Consistency) -> Result<bool, RequestError> {
        loop {
            let patterns = self.next_batch(consistency).await?;
            if patterns.is_empty() {
                return Ok(true);
            }
            // A stale cache could restore a permission that the previous leader has revoked.
            if !self.access.catch_up().await {
                return self.withdraw_differing().await.map(|()| false);
            }
            if self.next_batch(Consistency::Stale).await? == patterns {
                self.propose(patterns).await?;
            }
        }
    }

    async fn withdraw_differing(&self) -> Result<(), RequestError> {
        let Some(wanted) = self.access.write_patterns() else { return Ok(()) };
        loop {
            let stored = self.group.read(Consistency::Stale, |machine| machine.write_grants()).await?;
            let mut agreed = wanted.clone();
            agreed.retain(|user, pattern| stored.get(user) == Some(pattern));
            let patterns = changes(&stored, agreed);
            if patterns.is_empty() {
                return Ok(());
            }
            self.propose(patterns).await?;
        }
    }

    async fn propose(&self, patterns: Patterns) -> Result<(), RequestError> {
        // There is no timeout, because an abandoned proposal could be applied after the next comparison.
        self.group.proposer.propose(Command::SetWriteGrants(SetWriteGrants { patterns })).await?;
        Ok(())
    }

    /// Returns the next changes to propose.
    async fn next_batch(&self, consistency: Consistency) -> Result<Patterns, RequestError> {
        let wanted = self.access.write_patterns();
        let compare =
            move |machine: &Machine| changes(&machine.write_grants(), wanted.unwrap_or_else(|| unrestricted(machine)));
        Ok(self.group.read(consistency, compare).await?)
    }
}

/// Returns the grants that apply while authentication is disabled: every queue owner may write to every queue.
fn unrestricted(machine: &Machine) -> Patterns {
    machine.queue_owners().into_iter().map(|owner| (owner.to_owned(), ".*".to_owned())).collect()
}

fn changes(stored: &Patterns, mut wanted: Patterns) -> Patterns {
    for user in stored.keys() {
        wanted.entry(user.clone()).or_default();
    }
    wanted.into_iter().filter(|(user, pattern)| stored.get(user) != Some(pattern)).take(BATCH_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patterns(entries: &[(&str, &str)]) -> Patterns {
        entries.iter().map(|(user, pattern)| ((*user).to_owned(), (*pattern).to_owned())).collect()
    }

    #[test]
    fn only_added_changed_and_removed_patterns_are_proposed() {
        let stored = patterns(&[("same", "a"), ("changed", "a"), ("removed", "a")]);
        let wanted = patterns(&[("same", "a"), ("changed", "b"), ("added", "c")]);
        assert_eq!(changes(&stored, wanted), patterns(&[("changed", "b"), ("added", "c"), ("removed", "")]));
        assert!(changes(&stored, stored.clone()).is_empty());
    }
}
