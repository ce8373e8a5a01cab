//! Announcements are status messages that cluster members exchange. Each contains a node's version, supported command
//! format, cluster ID, clock readings and resource status.
//!
//! `cluster::monitor` collects announcements by polling the members. The results are used to compute cluster time and
//! to decide which commands the leader may propose.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use dwell_machine::{COMMAND_FORMAT, Command};
use dwell_proto::peer as wire;
use dwell_transport::logging::Outage;
use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tonic::Status;

use super::links::PeerLinks;
use crate::clock::{ClusterClock, GroupView, Reading, Round};
use crate::raft::handle::{Raft, members};
use crate::types::{GroupId, NodeAddress, NodeId};

/// The timeout for an announcement request.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest timeout for an announcement request while cluster time is unknown.
const STARTUP_RESPONSE_TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// The status that a cluster member most recently reported about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Announcement {
    /// The member's server version.
    pub version: String,
    /// The newest command format that the member supports.
    pub command_format: u32,
    /// The cluster that the member's data belongs to.
    pub cluster_id: Option<u64>,
    /// The reason why the member cannot store more data, if any.
    pub exhausted: Option<String>,
    /// Whether the member is so low on disk space that it accepts entries only if a majority depends on it.
    pub is_disk_critical: bool,
    /// Whether the member has no disk space left for routing dead letters and delayed messages.
    pub is_disk_nearly_full: bool,
    /// A random nonce that the member generates at startup and uses to bootstrap a new cluster. `None` once the member
    /// has data.
    pub bootstrap: Option<u64>,
    /// The member's zone (failure domain), or empty if it reports none.
    pub zone: String,
    /// The compaction pressure, from 1 to 100, of each of the member's replicas that has any.
    pub compaction_pressure: BTreeMap<GroupId, u32>,
}

impl From<wire::AnnounceResponse> for Announcement {
    fn from(response: wire::AnnounceResponse) -> Announcement {
        Announcement {
            version: response.version,
            command_format: response.command_format,
            cluster_id: Some(response.cluster_id).filter(|id| *id != 0),
            exhausted: Some(response.exhausted).filter(|reason| !reason.is_empty()),
            is_disk_critical: response.is_disk_critical,
            is_disk_nearly_full: response.is_disk_nearly_full,
            bootstrap: Some(response.bootstrap).filter(|number| *number != 0),
            zone: response.zone,
            compaction_pressure: response.compaction_pressure,
        }
    }
}

/// The error returned when a member does not support a command, or has not announced its support yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this request needs format {needs} on every node: {}", self.describe_member())]
pub struct UnsupportedCommand {
    /// The ID of the member that does not support the command, or has not announced its support yet.
    pub node_id: NodeId,
    /// The member's latest announcement, or `None` if none has been received.
    pub announcement: Option<Box<Announcement>>,
    /// The command format version that the command requires.
    pub needs: u32,
}

impl UnsupportedCommand {
    fn describe_member(&self) -> String {
        let node_id = self.node_id;
        match self.announcement.as_deref() {
            None => format!("node {node_id} has not announced its format yet; it must be running and reachable"),
            Some(Announcement { version, command_format, .. }) => {
                format!("node {node_id}, version {version}, supports format {command_format}; upgrade it first")
            }
        }
    }
}

/// The latest status announced by each cluster member. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Announcements {
    latest: Arc<Mutex<BTreeMap<NodeId, Announcement>>>,
    /// The members that did not respond to the last poll.
    failures: Arc<Mutex<BTreeMap<NodeId, Outage>>>,
    /// The newest command format found in the applied log. All members support it, including those that are currently
    /// unreachable.
    applied: Arc<AtomicU32>,
    /// The newest command format that the system group has applied, or `None` if this is the system group.
    system_applied: Option<Arc<AtomicU32>>,
}

impl Announcements {
    /// Derives the `Announcements` for a namespace's Raft group from the system group's `Announcements`.
    ///
    /// A newly elected namespace leader adopts the cluster's current command format.
    pub(crate) fn for_namespace(&self) -> Announcements {
        Announcements { applied: Arc::default(), system_applied: Some(self.applied.clone()), ..self.clone() }
    }

    /// Returns whether these announcements are for a namespace's Raft group, as opposed to the system group.
    pub(crate) fn is_namespace(&self) -> bool {
        self.system_applied.is_some()
    }

    /// Returns how long a member has been unresponsive, or `None` if it responded to the last poll.
    pub fn since_last_contact(&self, node_id: NodeId) -> Option<Duration> {
        self.failures.lock().get(&node_id).map(Outage::elapsed)
    }

    /// Returns a member's latest announcement, or `None` if none has been received since this node started.
    pub fn get(&self, node_id: NodeId) -> Option<Announcement> {
        self.latest.lock().get(&node_id).cloned()
    }

    /// Returns whether a member has announced that it is too low on disk space or memory to store more data.
    pub(super) fn is_exhausted(&self, node_id: NodeId) -> bool {
        self.latest.lock().get(&node_id).is_some_and(|it| it.exhausted.is_some())
    }

    /// Returns whether the latest announcement of any node other than `own_id` satisfies `condition`.
    pub fn any_peer(&self, own_id: NodeId, condition: impl Fn(&Announcement) -> bool) -> bool {
        self.latest.lock().iter().any(|(node_id, announced)| *node_id != own_id && condition(announced))
    }

    /// Returns the highest compaction pressure that a responsive peer has announced for each group. The node `own_id`
    /// is excluded, and so are peers at a watermark, whose compactions may be paused.
    pub fn peer_compaction_pressure(&self, own_id: NodeId) -> BTreeMap<GroupId, u32> {
        let excluded: BTreeSet<NodeId> = self.failures.lock().keys().copied().chain([own_id]).collect();
        let latest = self.latest.lock();
        let peers = latest.iter().filter(|(node_id, it)| !excluded.contains(*node_id) && it.exhausted.is_none());
        let mut highest = BTreeMap::new();
        for (&group, &pressure) in peers.flat_map(|(_, announced)| &announced.compaction_pressure) {
            let known = highest.entry(group).or_insert(pressure);
            *known = pressure.max(*known);
        }
        highest
    }

    /// Records a member's announcement.
    pub fn record(&self, node_id: NodeId, announcement: Announcement) {
        let before = self.latest.lock().insert(node_id, announcement.clone());

        // The other fields describe passing states, which the member logs itself.
        let Announcement { version, command_format, zone, .. } = announcement;
        let is_known = before.is_some_and(|before| {
            before.version == version && before.command_format == command_format && before.zone == zone
        });
        if !is_known {
            let zone = Some(zone).filter(|zone| !zone.is_empty());
            tracing::info!(node_id, version, format = command_format, zone, "a member announced its version");
        }
    }

    /// Checks that all `members` support a command.
    pub fn check(
        &self,
        command: &Command,
        members: impl IntoIterator<Item = NodeId>,
    ) -> Result<(), UnsupportedCommand> {
        let needs = command.format();
        if self.has_applied(needs) {
            return Ok(());
        }
        let latest = self.latest.lock();
        for node_id in members {
            let announcement = latest.get(&node_id);
            if announcement.is_none_or(|announced| announced.command_format < needs) {
                let announcement = announcement.cloned().map(Box::new);
                return Err(UnsupportedCommand { node_id, announcement, needs });
            }
        }
        Ok(())
    }

    /// Polls all other members and passes their clock readings to `clock`.
    ///
    /// If a member does not respond, its last announced version is kept, on the assumption that nodes are never
    /// downgraded.
    pub async fn poll_members(
        &self,
        raft: &Raft,
        links: &PeerLinks,
        clock: &ClusterClock,
        route: impl Fn(NodeId) -> wire::Route,
    ) {
        let own_id = *raft.node_id();
        let members = members(raft);
        self.retain_members(own_id, &members);
        let others = members.into_iter().filter(|(node_id, _)| *node_id != own_id);
        let others: Vec<_> = others.map(|(node_id, address)| (node_id, address, route(node_id))).collect();
        clock.conclude(&group_view(raft), Round::InFlight);
        // Cluster time cannot start without clock readings, so allow for a network as slow as Raft is configured for.
        let timeout = match clock.is_initialized() {
            true => RESPONSE_TIMEOUT,
            false => Duration::from_millis(raft.config().election_timeout_max)
                .clamp(RESPONSE_TIMEOUT, STARTUP_RESPONSE_TIMEOUT_MAX),
        };
        let asked = others.into_iter().map(async |(node_id, address, route)| {
            let asked_us = clock.monotonic_us();
            let request = wire::AnnounceRequest { route: Some(route), bootstraps: false };
            match fetch_announcement(links, &address.peer, request, timeout).await {
                Ok(answer) => {
                    if let Some(reading) = answer.clock {
                        clock.record(node_id, reading, asked_us, clock.monotonic_us());
                    }
                    clock.conclude(&group_view(raft), Round::InFlight);
                    self.record(node_id, answer.announcement);
                    self.record_success(node_id);
                }
                Err(status) => self.record_failure(node_id, &status),
            }
        });
        join_all(asked).await;
        clock.conclude(&group_view(raft), Round::Over);
    }

    /// Records that a request for a member's status failed. Logs one warning if the outage lasts.
    fn record_failure(&self, node_id: NodeId, status: &Status) {
        let mut failures = self.failures.lock();
        if failures.entry(node_id).or_insert_with(Outage::begin).should_warn() {
            tracing::warn!(node_id, reason = status.message(), "cluster member is not responding");
        }
    }

    fn record_success(&self, node_id: NodeId) {
        if self.failures.lock().remove(&node_id).is_some_and(|outage| outage.has_warned()) {
            tracing::info!(node_id, "a member is responding again");
        }
    }

    /// Discards the status of each node that is no longer a member. The local node's status is always kept. Otherwise,
    /// every poll would add it back and log it as a change.
    fn retain_members(&self, own_id: NodeId, members: &[(NodeId, NodeAddress)]) {
        let is_kept = |node_id: &NodeId| *node_id == own_id || members.iter().any(|(member, _)| member == node_id);
        self.latest.lock().retain(|node_id, _| is_kept(node_id));
        self.failures.lock().retain(|node_id, _| is_kept(node_id));
    }

    /// Returns the command format that the group should adopt, or `None` if it is already in use. For the system group,
    /// this is the newest format that all members are known to support. For a namespace's group, it is the cluster's
    /// current format.
    pub(crate) fn format_to_adopt(&self, raft: &Raft) -> Option<u32> {
        let common = match &self.system_applied {
            Some(system_applied) => system_applied.load(Ordering::Relaxed),
            None => self.common_format(members(raft).into_iter().map(|(node_id, _)| node_id)),
        };
        (!self.has_applied(common)).then_some(common)
    }

    /// Returns the newest format that all `members` are known to support.
    fn common_format(&self, members: impl IntoIterator<Item = NodeId>) -> u32 {
        let latest = self.latest.lock();
        let of = |node_id| latest.get(&node_id).map_or(COMMAND_FORMAT, |announced| announced.command_format);
        members.into_iter().map(of).min().unwrap_or(COMMAND_FORMAT)
    }

    /// Returns whether the group has applied `command_format` or a newer format. If so, all members are known to
    /// support `command_format`.
    pub fn has_applied(&self, command_format: u32) -> bool {
        command_format <= COMMAND_FORMAT.max(self.applied.load(Ordering::Relaxed))
    }

    /// Records that commands in `command_format` have been applied. This implies that every member supported the format
    /// at that time.
    pub fn record_applied(&self, command_format: u32) {
        self.applied.fetch_max(command_format, Ordering::Relaxed);
    }
}

/// A peer's response to a status request.
pub(crate) struct Answer {
    pub(crate) announcement: Announcement,
    clock: Option<Reading>,
    pub(super) recovers: bool,
}

/// Fetches the status announcement from the node at `address`.
pub(crate) async fn fetch_announcement(
    links: &PeerLinks,
    address: &str,
    request: wire::AnnounceRequest,
    timeout: Duration,
) -> Result<Answer, Status> {
    let answer = tokio::time::timeout(timeout, links.calls(address)?.announce(request)).await;
    match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("the request timed out"))) {
        Ok(response) => {
            let response = response.into_inner();
            check_peer_format(response.command_format)?;
            let clock = response.clock.map(Reading::from);
            let recovers = response.recovers;
            Ok(Answer { announcement: response.into(), clock, recovers })
        }
        Err(status) => {
            tracing::debug!(address, %status, "announcement request failed");
            Err(status)
        }
    }
}

/// Refuses a peer whose format is older than this node's, because the two would misread each other's data.
pub(super) fn check_peer_format(format: u32) -> Result<(), Status> {
    if format >= COMMAND_FORMAT {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "a node with an older format cannot share a cluster with nodes of format {COMMAND_FORMAT}; run the same version \
         on every node (see docs/operations/upgrades.md)"
    )))
}

/// Returns the current voters and leader, for clock synchronization.
fn group_view(raft: &Raft) -> GroupView {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let voters: BTreeSet<NodeId> = metrics.membership_config.voter_ids().collect();
    let leads = metrics.state == openraft::ServerState::Leader;
    GroupView { voters, leader: metrics.current_leader, leads }
}

#[cfg(test)]
mod tests {
    use dwell_machine::NEXT_FORMAT;

    use super::*;

    fn gated() -> Command {
        Command::adopt_format(NEXT_FORMAT)
    }

    fn announcement(command_format: u32) -> Announcement {
        wire::AnnounceResponse { version: "1.2.3".into(), command_format, ..Default::default() }.into()
    }

    #[test]
    fn compaction_pressure_is_the_highest_among_responsive_peers() {
        let announcements = Announcements::default();
        for (node_id, pressure) in [(1, 90), (2, 50), (3, 10)] {
            let response = wire::AnnounceResponse { compaction_pressure: [(7, pressure)].into(), ..Default::default() };
            announcements.record(node_id, response.into());
        }
        assert_eq!(announcements.peer_compaction_pressure(1), BTreeMap::from([(7, 50)]));
        announcements.record_failure(2, &Status::unavailable("down"));
        assert_eq!(announcements.peer_compaction_pressure(1), BTreeMap::from([(7, 10)]));
    }

    #[test]
    fn a_command_is_rejected_until_every_member_announces_support() {
        let announcements = Announcements::default();
        let check = || announcements.check(&gated(), 1..=3);
        announcements.record(1, announcement(NEXT_FORMAT));
        announcements.record(2, announcement(NEXT_FORMAT + 1));
        let unknown = check().unwrap_err();
        assert_eq!((unknown.node_id, unknown.announcement.clone()), (3, None));
        assert!(unknown.to_string().contains("node 3 has not announced"), "{unknown}");
        announcements.record(3, announcement(COMMAND_FORMAT));
        assert_eq!(
            check().unwrap_err().to_string(),
            format!(
                "this request needs format {NEXT_FORMAT} on every node: node 3, version 1.2.3, supports format \
                 {COMMAND_FORMAT}; upgrade it first"
            )
        );
        announcements.record(3, announcement(NEXT_FORMAT));
        assert_eq!(check(), Ok(()));
    }

    #[test]
    fn the_common_format_is_that_of_the_oldest_member() {
        let announcements = Announcements::default();
        announcements.record(1, announcement(NEXT_FORMAT + 1));
        announcements.record(2, announcement(NEXT_FORMAT));
        assert_eq!(announcements.common_format(1..=3), COMMAND_FORMAT);
        announcements.record(3, announcement(COMMAND_FORMAT));
        assert_eq!(announcements.common_format(1..=3), COMMAND_FORMAT);
        announcements.record(3, announcement(NEXT_FORMAT + 1));
        assert_eq!(announcements.common_format(1..=3), NEXT_FORMAT);
    }

    #[test]
    fn an_adopted_format_needs_no_announcements() {
        let announcements = Announcements::default();
        announcements.record_applied(COMMAND_FORMAT);
        assert!(announcements.check(&gated(), 1..=3).is_err());
        announcements.record_applied(NEXT_FORMAT);
        assert_eq!(announcements.check(&gated(), 1..=3), Ok(()));
        assert!(announcements.check(&Command::adopt_format(NEXT_FORMAT + 1), 1..=3).is_err());
    }

    #[test]
    fn the_oldest_supported_format_needs_no_announcements() {
        let command = Command::DetachAll(dwell_machine::DetachAll {});
        assert_eq!(Announcements::default().check(&command, 1..=3), Ok(()));
    }
}
