//! The name of a cluster's health verdict, and the problems that only a caller can see.

use super::ClusterHealth;
use super::cluster_health::Verdict;

impl Verdict {
    /// Returns `healthy`, `degraded` or `unavailable`. A missing or unknown verdict is never taken for health.
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Healthy => "healthy",
            Verdict::Degraded => "degraded",
            Verdict::Unavailable | Verdict::Unspecified => "unavailable",
        }
    }
}

impl ClusterHealth {
    /// Adds a warning, after which the verdict is at best degraded.
    pub fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
        if self.verdict() == Verdict::Healthy {
            self.set_verdict(Verdict::Degraded);
        }
    }

    /// Warns about a member that did not answer the caller, unless the server has already found it unreachable. The
    /// server watches only the peer port, and the member may have failed since the verdict.
    pub fn warn_unreachable(&mut self, node_id: u64) {
        if !self.unreachable_node_ids.contains(&node_id) {
            self.warn(format!("node {node_id} is unreachable at its client address"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_does_not_answer_is_reported_once_and_never_improves_the_verdict() {
        for (before, after) in [(Verdict::Healthy, Verdict::Degraded), (Verdict::Unavailable, Verdict::Unavailable)] {
            let mut health =
                ClusterHealth { verdict: before.into(), unreachable_node_ids: vec![2], ..ClusterHealth::default() };
            health.warn_unreachable(2);
            health.warn_unreachable(3);
            assert_eq!(health.verdict(), after);
            assert_eq!(health.warnings, ["node 3 is unreachable at its client address"]);
        }
    }
}
