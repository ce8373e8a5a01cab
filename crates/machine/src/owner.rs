//! What each user's things take of a namespace's limits, so that nobody takes the last of anything from the others.
//!
//! Queues, exchanges and schedules are of the user who declared them, bindings of the exchange's, consumers and their credit of the
//! user who attached them. Nobody may have more than is left, which is the rule by
//! which nodes share out connections and memory as well: who is alone can have half of everything, and there is always something for who
//! comes next. What was made without a user is nobody's, and has the limits of the namespace alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::limits::{
    BINDINGS_MAX, CONSUMERS_MAX, DEFINITION_BYTES_MAX, EXCHANGES_MAX, LEASES_MAX, QUEUES_MAX, SCHEDULES_MAX,
};
use crate::reply::Refusal;

/// What a namespace has only so many of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Good {
    /// Deleted ones too, until they are swept: they are in memory as well.
    Queues,
    Exchanges,
    Bindings,
    Schedules,
    Consumers,
    /// Granted, or promised as credit.
    Leases,
    /// What bindings and schedules take in memory beside what each of them does.
    DefinitionBytes,
}

const GOODS: usize = 7;

impl Good {
    fn limit(self) -> usize {
        match self {
            Good::Queues => QUEUES_MAX,
            Good::Exchanges => EXCHANGES_MAX,
            Good::Bindings => BINDINGS_MAX,
            Good::Schedules => SCHEDULES_MAX,
            Good::Consumers => CONSUMERS_MAX,
            Good::Leases => LEASES_MAX,
            Good::DefinitionBytes => DEFINITION_BYTES_MAX,
        }
    }

    /// For people, after "of the namespace's".
    fn name(self) -> &'static str {
        match self {
            Good::Queues => "queues",
            Good::Exchanges => "exchanges",
            Good::Bindings => "bindings",
            Good::Schedules => "schedules",
            Good::Consumers => "consumers",
            Good::Leases => "leases, granted or promised as credit",
            Good::DefinitionBytes => "bytes, of bindings and schedules in memory",
        }
    }

    /// Why there is no more of it for anybody.
    fn used_up(self) -> Refusal {
        let limit = self.limit();
        match self {
            Good::Queues => Refusal::TooManyQueues { limit },
            Good::Exchanges => Refusal::TooManyExchanges { limit },
            Good::Bindings => Refusal::TooManyBindings { limit },
            Good::Schedules => Refusal::TooManySchedules { limit },
            Good::Consumers => Refusal::TooManyConsumers { limit },
            Good::Leases => Refusal::TooManyLeases { limit },
            Good::DefinitionBytes => Refusal::DefinitionsTooLarge { limit },
        }
    }
}

/// Whose something is.
#[derive(Debug, Clone)]
pub(crate) struct Owner {
    /// Where its counts stand.
    place: usize,
    name: Arc<str>,
}

impl Owner {
    /// The user's name; empty: it is nobody's.
    pub fn name(&self) -> &str {
        &self.name
    }
}

/// How much each user has.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    /// Kept when nothing is left of somebody: administrators make users, a thousand at a time at most.
    by_name: BTreeMap<Arc<str>, usize>,
    counts: Vec<[usize; GOODS]>,
    all: [usize; GOODS],
}

impl Owners {
    /// The user of this name, or nobody.
    pub fn find(&mut self, name: &str) -> Owner {
        if let Some((name, place)) = self.by_name.get_key_value(name) {
            return Owner { place: *place, name: name.clone() };
        }
        let owner = Owner { place: self.counts.len(), name: name.into() };
        self.by_name.insert(owner.name.clone(), owner.place);
        self.counts.push([0; GOODS]);
        owner
    }

    /// Whether so many more can be given to somebody.
    pub fn check(&self, owner: &Owner, good: Good, more: usize) -> Result<(), Refusal> {
        let left = good.limit().saturating_sub(self.all[good as usize]);
        if more > left {
            return Err(good.used_up());
        }
        let has = self.count(owner, good);
        if !owner.name.is_empty() && has + more > left {
            let (user, good) = (owner.name.to_string(), good.name());
            return Err(Refusal::ShareUsedUp { user, good, has, left });
        }
        Ok(())
    }

    pub fn add(&mut self, owner: &Owner, good: Good, count: usize) {
        self.counts[owner.place][good as usize] += count;
        self.all[good as usize] += count;
    }

    pub fn remove(&mut self, owner: &Owner, good: Good, count: usize) {
        self.counts[owner.place][good as usize] -= count;
        self.all[good as usize] -= count;
    }

    /// Notes that somebody has another number of something than before.
    #[inline]
    pub fn recount(&mut self, owner: &Owner, good: Good, before: usize, after: usize) {
        if before != after {
            self.remove(owner, good, before);
            self.add(owner, good, after);
        }
    }

    pub fn count(&self, owner: &Owner, good: Good) -> usize {
        self.counts[owner.place][good as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_has_more_than_is_left_and_what_is_nobodys_has_the_limit_alone() {
        let mut owners = Owners::default();
        let [ada, bob, nobody] = ["ada", "bob", ""].map(|name| owners.find(name));
        let take_all = |owners: &mut Owners, owner: &Owner| loop {
            match owners.check(owner, Good::Exchanges, 1) {
                Ok(()) => owners.add(owner, Good::Exchanges, 1),
                Err(refusal) => return (owners.count(owner, Good::Exchanges), refusal.to_string()),
            }
        };
        let (has, refusal) = take_all(&mut owners, &ada);
        assert_eq!(has, EXCHANGES_MAX / 2);
        assert!(refusal.starts_with("user `ada` has 5000 of the namespace's exchanges"), "{refusal}");
        assert_eq!(take_all(&mut owners, &bob).0, EXCHANGES_MAX / 4);
        owners.remove(&ada, Good::Exchanges, 3000);
        assert_eq!(take_all(&mut owners, &bob).0, 4000);
        let refused = owners.check(&nobody, Good::Exchanges, EXCHANGES_MAX);
        assert_eq!(refused, Err(Refusal::TooManyExchanges { limit: EXCHANGES_MAX }));
        assert_eq!(take_all(&mut owners, &nobody).0, 4000);
        assert_eq!(owners.find("ada").place, ada.place);
    }
}
