//! The limits that all consumers of a gateway share: memory for unacknowledged deliveries, and credit for bursts.

use dwell_pools::{Share, Shares};

/// The approximate memory needed to track an unacknowledged delivery. The message's content is not kept.
const DELIVERY_BYTES: usize = 768;
/// The number of deliveries for which memory is reserved at a time. Only complete blocks are charged, so a channel that
/// acknowledges its messages makes progress even if the pool is exhausted.
const BLOCK_DELIVERIES: usize = 256;
const BLOCK_BYTES: usize = BLOCK_DELIVERIES * DELIVERY_BYTES;
/// The maximum burst credit of one consumer. RabbitMQ's quorum queues use the same value for an unlimited prefetch.
const BURST_CREDIT_MAX: u32 = 2000;
/// The burst credit of all consumers. It is limited because unused credit counts toward a namespace's lease quota.
const BURST_CREDIT_TOTAL: usize = 200_000;

/// A namespace and a user name.
type User = (String, String);

/// The pools that consumers draw from. Clones refer to the same pools.
#[derive(Debug, Clone)]
pub struct ConsumerBudget {
    memory: Shares<User>,
    burst_credit: Shares<User>,
}

/// The burst credit of one consumer, released on drop.
#[derive(Debug)]
pub struct BurstCredit {
    /// The number of deliveries.
    pub messages: usize,
    _share: Share<User>,
}

/// The memory reserved for the unacknowledged deliveries of one channel.
#[derive(Debug)]
pub struct UnackedMemory {
    pool: Shares<User>,
    user: User,
    blocks: Vec<Share<User>>,
    is_exhausted: bool,
}

impl ConsumerBudget {
    /// Creates a budget with `bytes` of memory.
    pub fn new(bytes: usize) -> ConsumerBudget {
        let burst_credit = Shares::new(BURST_CREDIT_TOTAL);
        ConsumerBudget { memory: Shares::new(bytes), burst_credit }
    }

    /// Creates an empty reservation that counts toward the share of `user`.
    pub fn unacked_memory(&self, namespace: &str, user: &str) -> UnackedMemory {
        UnackedMemory {
            pool: self.memory.clone(),
            user: (namespace.to_owned(), user.to_owned()),
            blocks: Vec::new(),
            is_exhausted: false,
        }
    }

    /// Reserves burst credit for up to `prefetch` messages, unless the user's share of the pool is used up.
    pub fn burst_credit(&self, namespace: &str, user: &str, prefetch: u32) -> Option<BurstCredit> {
        let messages = prefetch.min(BURST_CREDIT_MAX) as usize;
        Some(BurstCredit {
            messages,
            _share: self.burst_credit.take((namespace.to_owned(), user.to_owned()), messages)?,
        })
    }
}

impl UnackedMemory {
    /// Resizes the reservation to cover `deliveries`, as far as the pool allows.
    pub fn resize(&mut self, deliveries: usize) {
        let needed = deliveries / BLOCK_DELIVERIES;
        self.blocks.truncate(needed);
        while self.blocks.len() < needed
            && let Some(block) = self.pool.take(self.user.clone(), BLOCK_BYTES)
        {
            self.blocks.push(block);
        }
        self.is_exhausted = self.blocks.len() < needed;
    }

    /// Returns true if the last resize got less memory than it needed.
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(blocks: usize) -> ConsumerBudget {
        ConsumerBudget::new(blocks * BLOCK_BYTES)
    }

    #[test]
    fn a_user_at_the_memory_limit_does_not_block_others() {
        let budget = budget(8);
        let [mut first, mut second, mut other] = ["eve", "eve", "ann"].map(|user| budget.unacked_memory("ns", user));
        let fits = |memory: &mut UnackedMemory, deliveries| {
            memory.resize(deliveries);
            !memory.is_exhausted()
        };
        assert!(!fits(&mut first, 8 * BLOCK_DELIVERIES));
        assert!(fits(&mut other, BLOCK_DELIVERIES));
        assert!(fits(&mut second, BLOCK_DELIVERIES - 1));
        assert!(!fits(&mut second, BLOCK_DELIVERIES));
        assert!(fits(&mut first, 0));
        assert!(fits(&mut second, BLOCK_DELIVERIES));
    }

    #[test]
    fn one_user_cannot_take_all_burst_credit() {
        let budget = budget(0);
        let taken: Vec<_> = std::iter::from_fn(|| budget.burst_credit("ns", "eve", u32::MAX)).collect();
        assert_eq!(taken.len(), 50);
        assert_eq!(budget.burst_credit("ns", "ann", u32::MAX).unwrap().messages, 2000);
    }
}
