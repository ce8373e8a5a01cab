//! The leader's record of the catalog leases that may still be valid.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::holder::LEASE_DURATION;
use crate::types::NodeId;

/// The time that the leader waits before treating a lease as expired. It adds a 15% margin to the lease duration,
/// because the leader's clock may run faster than the lease holder's clock.
const EXPIRY: Duration = Duration::from_millis(LEASE_DURATION.as_millis() as u64 * 115 / 100);

/// An upper bound on the expiry time of each node's catalog lease.
#[derive(Debug, Clone)]
pub(super) struct Grants {
    /// The last term in which a quorum confirmed this node as the leader.
    term: u64,
    /// The time by which all leases granted by earlier leaders will have expired.
    inherited: Instant,
    granted: BTreeMap<NodeId, Instant>,
}

impl Default for Grants {
    fn default() -> Grants {
        Grants { term: 0, inherited: Instant::now(), granted: BTreeMap::new() }
    }
}

impl Grants {
    /// Records that a quorum has confirmed this node as the leader of `term`. From this point on, earlier leaders can
    /// no longer grant leases.
    pub(super) fn confirm_term(&mut self, term: u64) {
        if term > self.term {
            (self.term, self.inherited) = (term, Instant::now() + EXPIRY);
        }
    }

    /// Records that the node `holder` has requested a lease.
    pub(super) fn record(&mut self, holder: NodeId) {
        let now = Instant::now();
        self.granted.retain(|_, expiry| *expiry > now);
        self.granted.insert(holder, now + EXPIRY);
    }

    /// Returns the latest expiry time of any lease that has been granted to `holder`.
    pub(super) fn expiry(&self, holder: NodeId) -> Instant {
        self.expiry_of_all_except(|node_id| node_id != holder)
    }

    /// Returns the time by which all leases granted so far will have expired. Ignores nodes for which `is_excluded`
    /// returns `true`.
    pub(super) fn expiry_of_all_except(&self, is_excluded: impl Fn(NodeId) -> bool) -> Instant {
        let included = self.granted.iter().filter(|(node_id, _)| !is_excluded(**node_id));
        included.map(|(_, expiry)| *expiry).fold(self.inherited, Instant::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_may_hold_a_lease_only_after_its_request_or_an_election() {
        let mut grants = Grants::default();
        grants.confirm_term(1);
        tokio::time::advance(EXPIRY).await;
        let now = Instant::now();
        grants.confirm_term(1);
        grants.record(2);
        assert_eq!((grants.expiry(2), grants.expiry(3)), (now + EXPIRY, now));
        assert_eq!(grants.expiry_of_all_except(|member| member == 3), now + EXPIRY, "node 2 was removed");
        grants.confirm_term(3);
        assert_eq!(grants.expiry(3), now + EXPIRY, "the leader of term 2 may have granted one");
    }
}
