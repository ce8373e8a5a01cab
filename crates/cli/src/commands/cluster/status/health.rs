//! Summarizes the cluster's health, with the three states of the HTTP API.

use std::collections::BTreeSet;
use std::fmt;

use dwell_client::clock_status::Mode;
use dwell_client::{ClusterStatus, Error};

use crate::output;

/// The health of the cluster, or of one namespace's replicas.
pub struct Health {
    /// The leader, if it and a majority of the voters are up.
    leader_id: Option<u64>,
    members: usize,
    up: usize,
    /// The reasons that the cluster is not healthy.
    pub warnings: Vec<String>,
}

impl Health {
    /// Assesses the most recent status, given the members that are `down` and the response of each member.
    pub fn assess<'a>(
        newest: &ClusterStatus,
        down: &BTreeSet<u64>,
        responses: impl IntoIterator<Item = (u64, &'a Result<ClusterStatus, Error>)>,
    ) -> Health {
        let voters = || newest.members.iter().filter(|member| member.voter);
        let has_majority = 2 * voters().filter(|voter| !down.contains(&voter.node_id)).count() > voters().count();
        let leader_id = newest.leader_id.filter(|id| has_majority && !down.contains(id));
        let mut warnings: Vec<String> = down.iter().map(|id| format!("node {id} is unreachable")).collect();
        for (id, response) in responses {
            if !down.contains(&id) && newest.members.iter().any(|member| member.node_id == id) {
                warnings.extend(problems(response).iter().map(|problem| format!("node {id} {problem}")));
            }
        }
        if newest.clock.as_ref().is_some_and(|clock| clock.mode() == Mode::Holdover) {
            warnings.push("no majority of the nodes' clocks agrees on the time".to_owned());
        }
        let members = newest.members.len();
        Health { leader_id, members, up: members - down.len(), warnings }
    }

    /// Returns whether a leader and a majority of the voters are up.
    pub fn is_available(&self) -> bool {
        self.leader_id.is_some()
    }

    /// Returns `healthy`, `degraded` or `unavailable`.
    pub fn name(&self) -> &'static str {
        match self.leader_id {
            None => "unavailable",
            Some(_) if self.warnings.is_empty() => "healthy",
            Some(_) => "degraded",
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leader = self.leader_id.map_or("there is no leader".to_owned(), |id| format!("node {id} is the leader"));
        write!(formatter, "{}: {} of {} up, and {leader}", self.name(), self.up, output::plural(self.members, "node"))?;
        self.warnings.iter().try_for_each(|warning| write!(formatter, "\n  {}", output::escape::value(warning)))
    }
}

fn problems(response: &Result<ClusterStatus, Error>) -> Vec<String> {
    let status = match response {
        Ok(status) => status,
        Err(error) => return vec![format!("did not report its status: {error}")],
    };
    let failing_archive = status.archive.as_ref().filter(|archive| !archive.error.is_empty());
    let problems = [
        status.leader_id.is_none().then(|| "knows no leader".to_owned()),
        (!status.replication_fault.is_empty()).then(|| format!("cannot replicate: {}", status.replication_fault)),
        (!status.exhausted.is_empty()).then(|| format!("has reached a resource limit: {}", status.exhausted)),
        failing_archive.map(|archive| format!("cannot update the archive: {}", archive.error)),
    ];
    problems.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use dwell_client::Member;

    use super::*;

    /// Assesses three nodes, of which node 1 was last known as the leader.
    fn health(down: &[u64], exhausted: &str) -> Health {
        let members = (1..=3).map(|node_id| Member { node_id, voter: true, ..Member::default() }).collect();
        let status = ClusterStatus { leader_id: Some(1), members, exhausted: exhausted.into(), ..Default::default() };
        Health::assess(&status, &down.iter().copied().collect(), [(1, &Ok(status.clone()))])
    }

    #[test]
    fn any_problem_degrades_the_cluster() {
        assert_eq!(health(&[], "").to_string(), "healthy: 3 of 3 nodes up, and node 1 is the leader");
        assert_eq!(health(&[3], "").warnings, ["node 3 is unreachable"]);
        assert_eq!([health(&[3], "").name(), health(&[], "the disk is full").name()], ["degraded"; 2]);
    }

    #[test]
    fn a_leader_that_is_down_or_lacks_a_majority_does_not_count() {
        assert_eq!([health(&[1], "").name(), health(&[2, 3], "").name()], ["unavailable"; 2]);
    }
}
