//! Per-user quota accounting, so that no user can exhaust a namespace's limits.
//!
//! Queues, exchanges, schedules and calendars count against the user who declared them, and bindings against the owner of
//! their exchange. Consumers and their credit count against the user who attached them, and durable producers and
//! outboxes against the user who sends their requests.
//!
//! An allocation is rejected if the user's total usage would exceed the capacity that is currently free. A single user
//! can therefore take at most about half of the total, so some capacity is always left for others. Nodes apply the same
//! rule to connections and memory. Resources that have no owner are subject only to the namespace's limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::limits::{
    BINDINGS_MAX, CALENDARS_MAX, CONSUMERS_MAX, DEFINITION_BYTES_MAX, DURABLE_PRODUCERS_MAX, EXCHANGES_MAX, FILES_MAX,
    LEASES_MAX, OUTBOXES_MAX, PUSH_QUEUES_MAX, QUEUES_MAX, SCHEDULES_MAX,
};
use crate::refusal::Refusal;

/// A resource that is limited per namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    /// The number of queues. This includes deleted queues that have not been cleaned up yet, because they still use
    /// memory.
    Queues,
    PushQueues,
    Exchanges,
    Bindings,
    Schedules,
    Consumers,
    /// Leases, counting both active leases and the unused credit (prefetch) of consumers.
    Leases,
    /// The memory that bindings, schedules and calendars use beyond their fixed overhead.
    DefinitionBytes,
    DurableProducers,
    Outboxes,
    Calendars,
    Files,
}

const RESOURCES: usize = 12;

impl Resource {
    fn limit(self) -> usize {
        match self {
            Resource::Queues => QUEUES_MAX,
            Resource::PushQueues => PUSH_QUEUES_MAX,
            Resource::Exchanges => EXCHANGES_MAX,
            Resource::Bindings => BINDINGS_MAX,
            Resource::Schedules => SCHEDULES_MAX,
            Resource::Consumers => CONSUMERS_MAX,
            Resource::Leases => LEASES_MAX,
            Resource::DefinitionBytes => DEFINITION_BYTES_MAX,
            Resource::DurableProducers => DURABLE_PRODUCERS_MAX,
            Resource::Outboxes => OUTBOXES_MAX,
            Resource::Calendars => CALENDARS_MAX,
            Resource::Files => FILES_MAX,
        }
    }

    /// Returns the resource's plural name, for use in error messages.
    fn name(self) -> &'static str {
        match self {
            Resource::Queues => "queues",
            Resource::PushQueues => "push queues",
            Resource::Exchanges => "exchanges",
            Resource::Bindings => "bindings",
            Resource::Schedules => "schedules",
            Resource::Consumers => "consumers",
            Resource::Leases => "leases (including unused consumer credit)",
            Resource::DefinitionBytes => "bytes of bindings and schedules, including calendars",
            Resource::DurableProducers => "durable producers",
            Resource::Outboxes => "outboxes",
            Resource::Calendars => "calendars",
            Resource::Files => "files",
        }
    }

    /// Returns the error to report when the namespace reaches its limit for this resource.
    fn limit_refusal(self) -> Refusal {
        let limit = self.limit();
        match self {
            Resource::Queues => Refusal::TooManyQueues { limit },
            Resource::PushQueues => Refusal::TooManyPushQueues { limit },
            Resource::Exchanges => Refusal::TooManyExchanges { limit },
            Resource::Bindings => Refusal::TooManyBindings { limit },
            Resource::Schedules => Refusal::TooManySchedules { limit },
            Resource::Consumers => Refusal::TooManyConsumers { limit },
            Resource::Leases => Refusal::TooManyLeases { limit },
            Resource::DefinitionBytes => Refusal::DefinitionsTooLarge { limit },
            Resource::DurableProducers => Refusal::TooManyProducers { limit },
            Resource::Outboxes => Refusal::TooManyOutboxes { limit },
            Resource::Calendars => Refusal::TooManyCalendars { limit },
            Resource::Files => Refusal::TooManyFiles { limit },
        }
    }
}

/// A handle to one user's usage counters.
#[derive(Debug, Clone)]
pub(crate) struct Account {
    /// The index of the account's counters in `UserQuotas::counts`.
    index: usize,
    name: Arc<str>,
}

impl Account {
    /// Returns the user's name, which is empty for the anonymous account.
    pub fn name(&self) -> &str {
        &self.name
    }
}

/// Resource usage, per user and in total.
#[derive(Debug, Default)]
pub(crate) struct UserQuotas {
    /// The index of each user's quota account. Unused accounts are never removed. This is acceptable because only
    /// administrators and the identity provider can create users, and at most 1,000 users exist at a time.
    by_name: BTreeMap<Arc<str>, usize>,
    counts: Vec<[usize; RESOURCES]>,
    totals: [usize; RESOURCES],
    /// Whether every check passes. This is set only during one command.
    pub are_waived: bool,
}

impl UserQuotas {
    /// Returns a user's quota account, creating it if needed. An empty name refers to the anonymous user.
    pub fn account(&mut self, name: &str) -> Account {
        if let Some((name, index)) = self.by_name.get_key_value(name) {
            return Account { index: *index, name: name.clone() };
        }
        let owner = Account { index: self.counts.len(), name: name.into() };
        self.by_name.insert(owner.name.clone(), owner.index);
        self.counts.push([0; RESOURCES]);
        owner
    }

    /// Checks that a user would stay within the quota if usage of `resource` increased by `more`.
    pub fn check(&self, owner: &Account, resource: Resource, more: usize) -> Result<(), Refusal> {
        if self.are_waived {
            return Ok(());
        }
        let left = resource.limit().saturating_sub(self.totals[resource as usize]);
        if more > left {
            return Err(resource.limit_refusal());
        }
        let has = self.count(owner, resource);
        if !owner.name.is_empty() && has + more > left {
            let user = owner.name.to_string();
            let resource = resource.name();
            return Err(Refusal::UserQuotaExceeded { user, good: resource, has, left });
        }
        Ok(())
    }

    /// Checks that changing a user's usage from `before` to `after` would not exceed the quota. Always succeeds if the
    /// usage does not increase.
    pub fn check_growth(
        &self,
        owner: &Account,
        resource: Resource,
        before: usize,
        after: usize,
    ) -> Result<(), Refusal> {
        if after > before { self.check(owner, resource, after - before) } else { Ok(()) }
    }

    pub fn add(&mut self, owner: &Account, resource: Resource, count: usize) {
        self.counts[owner.index][resource as usize] += count;
        self.totals[resource as usize] += count;
    }

    pub fn remove(&mut self, owner: &Account, resource: Resource, count: usize) {
        self.counts[owner.index][resource as usize] -= count;
        self.totals[resource as usize] -= count;
    }

    pub fn count(&self, owner: &Account, resource: Resource) -> usize {
        self.counts[owner.index][resource as usize]
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_user_gets_at_most_the_remainder_and_anonymous_use_the_full_limit() {
        let mut owners = UserQuotas::default();
        let [ada, bob, anonymous] = ["ada", "bob", ""].map(|name| owners.account(name));
        let take_all = |owners: &mut UserQuotas, owner: &Account| loop {
            match owners.check(owner, Resource::Exchanges, 1) {
                Ok(()) => owners.add(owner, Resource::Exchanges, 1),
                Err(refusal) => return (owners.count(owner, Resource::Exchanges), refusal.to_string()),
            }
        };
        let (has, refusal) = take_all(&mut owners, &ada);
        assert_eq!(has, EXCHANGES_MAX / 2);
        assert!(refusal.starts_with("quota exceeded: user `ada` has 5000 exchanges"), "{refusal}");
        assert_eq!(take_all(&mut owners, &bob).0, EXCHANGES_MAX / 4);
        owners.remove(&ada, Resource::Exchanges, 3000);
        assert_eq!(take_all(&mut owners, &bob).0, 4000);
        let refused = owners.check(&anonymous, Resource::Exchanges, EXCHANGES_MAX);
        assert_eq!(refused, Err(Refusal::TooManyExchanges { limit: EXCHANGES_MAX }));
        assert_eq!(take_all(&mut owners, &anonymous).0, 4000);
        assert_eq!(owners.account("ada").index, ada.index);
    }
}
