//! What the members of a group say of themselves: version, formats, the cluster that they belong to, what their clocks show,
//! and whether they can take more. All ask each other, twice a second.
//!
//! By that each knows what time it is. The leader knows besides which commands it may propose, gives the cluster its id when
//! all members understand that, and notes who holds data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use dwell_machine::{
    COMMAND_FORMAT, COMMAND_FORMAT_UNANNOUNCED, Command, FORMAT_OF_NAMESPACES, FORMAT_OF_OUTCOMES, Identify, Reply,
};
use dwell_proto::peer as wire;
use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::clock::{Circumstances, ClusterClock, Reading, Round};
use crate::group::Group;
use crate::leadership::silence_of_majority;
use crate::peer::PeerLinks;
use crate::proposer::Hurry;
use crate::state_machine::StateMachine;
use crate::types::{NodeAddress, NodeId, Raft};

/// How often members are asked. So much may pass until a leader notices that its clocks drift: 5 % of it are 25 ms.
const INTERVAL: Duration = Duration::from_millis(500);
/// The same while the cluster has no id that this node knows, and while a leader does not know what time it is.
const FORMING_INTERVAL: Duration = Duration::from_millis(50);
/// How long an answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// A member that leaves so many questions in a row without an answer is told of.
const SILENCES_TOLD: u32 = 4;

/// What a node says of itself, when it is asked; cheap to clone.
#[derive(Debug, Clone)]
pub struct Announcer {
    /// The server's version.
    pub version: String,
    /// The newest format of commands that it understands.
    pub command_format: u32,
    zone: String,
    exhausted: Arc<Mutex<Option<String>>>,
    clock: Option<ClusterClock>,
}

impl Announcer {
    /// Of a server of this version, which understands commands up to this format, and says nothing of its clocks.
    pub fn new(version: impl Into<String>, command_format: u32) -> Announcer {
        Announcer {
            version: version.into(),
            command_format,
            zone: String::new(),
            exhausted: Arc::default(),
            clock: None,
        }
    }

    /// Says besides what these clocks show.
    pub fn with_clock(self, clock: ClusterClock) -> Announcer {
        Announcer { clock: Some(clock), ..self }
    }

    /// Says besides where the node stands.
    pub fn in_zone(self, zone: String) -> Announcer {
        Announcer { zone, ..self }
    }

    /// Says from now on why the node should not be given more to store, or that nothing is in the way.
    pub fn set_exhausted(&self, reason: Option<String>) {
        *self.exhausted.lock() = reason;
    }

    /// Why the node should not be given more to store.
    pub fn exhausted(&self) -> Option<String> {
        self.exhausted.lock().clone()
    }

    /// `founding`: the node's founding number, if it has no data.
    pub(crate) fn announce(&self, cluster_id: Option<u64>, founding: Option<u64>) -> wire::AnnounceResponse {
        wire::AnnounceResponse {
            version: self.version.clone(),
            command_format: self.command_format,
            cluster_id: cluster_id.unwrap_or(0),
            exhausted: self.exhausted.lock().clone().unwrap_or_default(),
            clock: self.clock.as_ref().map(|clock| clock.reading().into()),
            founding: founding.unwrap_or(0),
            zone: self.zone.clone(),
            recovers: false,
        }
    }
}

impl Default for Announcer {
    fn default() -> Announcer {
        Announcer::new(env!("CARGO_PKG_VERSION"), COMMAND_FORMAT)
    }
}

/// What a member said last.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Announcement {
    /// Of its server; none if it is from before there were announcements.
    pub version: Option<String>,
    /// The newest format of commands that it understands.
    pub command_format: u32,
    /// The cluster that its data is of.
    pub cluster_id: Option<u64>,
    /// Why it should not be given more to store.
    pub exhausted: Option<String>,
    /// If it has no data: a number that it has drawn at its start.
    pub founding: Option<u64>,
    /// Where it stands; empty if it does not say.
    pub zone: String,
}

impl From<wire::AnnounceResponse> for Announcement {
    fn from(response: wire::AnnounceResponse) -> Announcement {
        Announcement {
            version: Some(response.version),
            command_format: response.command_format,
            cluster_id: Some(response.cluster_id).filter(|id| *id != 0),
            exhausted: Some(response.exhausted).filter(|reason| !reason.is_empty()),
            founding: Some(response.founding).filter(|number| *number != 0),
            zone: response.zone,
        }
    }
}

impl Announcement {
    /// Of a node that does not know the question.
    fn of_old_node() -> Announcement {
        Announcement { command_format: COMMAND_FORMAT_UNANNOUNCED, ..Announcement::default() }
    }
}

/// A member is too old for a command, or is not known not to be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("to {command} takes command format {needs}, and {}", why(*.node_id, .announcement.as_deref()))]
pub struct NotUnderstood {
    /// The member.
    pub node_id: NodeId,
    /// What it said; none if it has not been heard of yet.
    pub announcement: Option<Box<Announcement>>,
    /// What is to be done.
    pub command: &'static str,
    /// The format that it takes.
    pub needs: u32,
}

fn why(node_id: NodeId, announcement: Option<&Announcement>) -> String {
    match announcement {
        None => format!("node {node_id} has not said yet which it understands: it must run, and be reachable"),
        Some(Announcement { version, command_format, .. }) => {
            let version = version.as_deref().unwrap_or("from before there were announcements");
            format!("node {node_id}, version {version}, understands up to {command_format}: upgrade it first")
        }
    }
}

/// What the members said; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Announcements {
    heard: Arc<Mutex<BTreeMap<NodeId, Announcement>>>,
    /// How many questions in a row each has not answered, and since when.
    silences: Arc<Mutex<BTreeMap<NodeId, (u32, Instant)>>>,
    /// The newest format that the state shows to be understood by all members, whether or not they answer now.
    applied: Arc<AtomicU32>,
    /// Of a namespace's group: the same of the system group.
    system_applied: Option<Arc<AtomicU32>>,
}

impl Announcements {
    /// For a namespace's group, of those of the system group. Each of its leaders begins with the format that the cluster has
    /// come to, which is that of namespaces at least.
    pub(crate) fn for_namespace(&self) -> Announcements {
        let applied = Arc::new(AtomicU32::new(FORMAT_OF_NAMESPACES));
        Announcements { applied, system_applied: Some(self.applied.clone()), ..self.clone() }
    }

    /// True if they are a namespace's.
    pub(crate) fn is_of_namespace(&self) -> bool {
        self.system_applied.is_some()
    }

    /// For how long a member has not answered; none if it answered the last question.
    pub fn silence_of(&self, node_id: NodeId) -> Option<Duration> {
        self.silences.lock().get(&node_id).map(|(_, since)| since.elapsed())
    }

    /// What a member said last; none if it has not been heard of since this node was started.
    pub fn of(&self, node_id: NodeId) -> Option<Announcement> {
        self.heard.lock().get(&node_id).cloned()
    }

    /// Another member than `own_id` that should not be given more to store, and why.
    pub fn exhausted_besides(&self, own_id: NodeId) -> Option<(NodeId, String)> {
        let heard = self.heard.lock();
        let others = heard.iter().filter(|(node_id, _)| **node_id != own_id);
        others.filter_map(|(node_id, said)| Some((*node_id, said.exhausted.clone()?))).next()
    }

    /// Takes what a member says.
    pub fn record(&self, node_id: NodeId, announcement: Announcement) {
        let before = self.heard.lock().insert(node_id, announcement.clone());
        if before.as_ref() != Some(&announcement) {
            tracing::info!(node_id, ?announcement, "member announces itself");
        }
    }

    /// Looks whether all of these understand a command.
    pub fn check(&self, command: &Command, members: impl IntoIterator<Item = NodeId>) -> Result<(), NotUnderstood> {
        let needs = command.format();
        if self.has_applied(needs) {
            return Ok(());
        }
        let heard = self.heard.lock();
        for node_id in members {
            let announcement = heard.get(&node_id);
            if announcement.is_none_or(|said| said.command_format < needs) {
                let announcement = announcement.cloned().map(Box::new);
                return Err(NotUnderstood { node_id, announcement, command: command.name(), needs });
            }
        }
        Ok(())
    }

    /// Asks all other members, and has the clock take what they say of theirs. What one that does not answer has said before
    /// of its version stands: it was not upgraded backwards. Whether it could take more does not matter while it takes
    /// nothing.
    pub async fn ask(
        &self,
        raft: &Raft,
        links: &PeerLinks,
        clock: &ClusterClock,
        route: impl Fn(NodeId) -> wire::Route,
    ) {
        let own_id = *raft.node_id();
        let members = members(raft);
        self.forget_others(own_id, &members);
        let others = members.into_iter().filter(|(node_id, _)| *node_id != own_id);
        let others: Vec<_> = others.map(|(node_id, address)| (node_id, address, route(node_id))).collect();
        clock.conclude(&circumstances(raft), Round::UnderWay);
        let asked = others.into_iter().map(async |(node_id, address, route)| {
            let asked_us = clock.monotonic_us();
            match ask(links, &address.peer, wire::AnnounceRequest { route: Some(route), founds: false }).await {
                Ok(answer) => {
                    clock.record(node_id, answer.clock, asked_us, clock.monotonic_us());
                    clock.conclude(&circumstances(raft), Round::UnderWay);
                    self.record(node_id, answer.announcement);
                    self.note_answer(node_id);
                }
                Err(status) => {
                    self.note_silence(node_id, &status);
                    if let Some(said) = self.heard.lock().get_mut(&node_id) {
                        said.exhausted = None;
                    }
                }
            }
        });
        join_all(asked).await;
        clock.conclude(&circumstances(raft), Round::Over);
    }

    /// Raft itself would say so at each heartbeat.
    fn note_silence(&self, node_id: NodeId, status: &Status) {
        let mut silences = self.silences.lock();
        let (silence, _) = silences.entry(node_id).or_insert((0, Instant::now()));
        *silence = silence.saturating_add(1);
        if *silence == SILENCES_TOLD {
            tracing::warn!(node_id, reason = status.message(), "a member does not answer");
        }
    }

    fn note_answer(&self, node_id: NodeId) {
        if self.silences.lock().remove(&node_id).is_some_and(|(silence, _)| silence >= SILENCES_TOLD) {
            tracing::info!(node_id, "a member answers again");
        }
    }

    /// Forgets who is no member any more. This node's own announcement stays, member or not: it would be told anew with each
    /// round.
    fn forget_others(&self, own_id: NodeId, members: &[(NodeId, NodeAddress)]) {
        let is_kept = |node_id: &NodeId| *node_id == own_id || members.iter().any(|(member, _)| member == node_id);
        self.heard.lock().retain(|node_id, _| is_kept(node_id));
        self.silences.lock().retain(|node_id, _| is_kept(node_id));
    }

    /// The newest format that all members are known to understand, if the state does not show that yet.
    pub(crate) fn format_to_adopt(&self, raft: &Raft) -> Option<u32> {
        if let Some(system_applied) = &self.system_applied {
            return Some(system_applied.load(Ordering::Relaxed).max(FORMAT_OF_NAMESPACES));
        }
        let common = self.common_format(members(raft).into_iter().map(|(node_id, _)| node_id));
        // What came before did not change what other commands mean.
        (common >= FORMAT_OF_OUTCOMES && !self.has_applied(common)).then_some(common)
    }

    /// The newest format that all of these understand, as far as is known.
    fn common_format(&self, members: impl IntoIterator<Item = NodeId>) -> u32 {
        let heard = self.heard.lock();
        let of = |node_id| heard.get(&node_id).map_or(COMMAND_FORMAT_UNANNOUNCED, |said| said.command_format);
        members.into_iter().map(of).min().unwrap_or(COMMAND_FORMAT_UNANNOUNCED)
    }

    /// Whether the state shows that all members understand commands of this format.
    pub fn has_applied(&self, command_format: u32) -> bool {
        command_format <= COMMAND_FORMAT_UNANNOUNCED.max(self.applied.load(Ordering::Relaxed))
    }

    /// Commands of this format have been applied: whoever was a member has understood them.
    pub fn record_applied(&self, command_format: u32) {
        self.applied.fetch_max(command_format, Ordering::Relaxed);
    }
}

/// What one node answered.
pub(crate) struct Answer {
    pub(crate) announcement: Announcement,
    clock: Option<Reading>,
    recovers: bool,
}

/// Asks one node.
pub(crate) async fn ask(links: &PeerLinks, address: &str, request: wire::AnnounceRequest) -> Result<Answer, Status> {
    let link = links.link(address).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, link.calls().announce(request)).await;
    match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time"))) {
        Ok(response) => {
            let response = response.into_inner();
            let (clock, recovers) = (response.clock.map(Reading::from), response.recovers);
            Ok(Answer { announcement: response.into(), clock, recovers })
        }
        Err(status) if status.code() == Code::Unimplemented => {
            Ok(Answer { announcement: Announcement::of_old_node(), clock: None, recovers: false })
        }
        Err(status) => {
            tracing::debug!(address, %status, "a node does not announce itself");
            Err(status)
        }
    }
}

impl Group {
    /// True if one of its members says that it should not be given more to store.
    pub fn has_exhausted_member(&self) -> bool {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let heard = self.announcements.heard.lock();
        metrics
            .membership_config
            .nodes()
            .any(|(node_id, _)| heard.get(node_id).is_some_and(|it| it.exhausted.is_some()))
    }

    /// Names the members that do not answer, as a suffix for an error message. Empty if all answer.
    pub fn unreachable_suffix(&self) -> String {
        let silent =
            members(&self.raft).into_iter().filter(|(node_id, _)| self.announcements.silence_of(*node_id).is_some());
        silent.map(|(node_id, _)| format!("; node {node_id} does not answer")).collect()
    }

    /// Whether another member answers now, within the shortest time after which one is taken for gone, and would take part in
    /// an election.
    pub(crate) async fn is_awake(&self, node_id: NodeId) -> bool {
        let Some((_, address)) = members(&self.raft).into_iter().find(|(id, _)| *id == node_id) else { return false };
        let patience = Duration::from_millis(self.raft.config().election_timeout_min);
        let request = wire::AnnounceRequest { route: Some(self.route_to(node_id)), founds: false };
        let answer = ask(&self.links, &address.peer, request);
        tokio::time::timeout(patience, answer).await.is_ok_and(|answer| answer.is_ok_and(|answer| !answer.recovers))
    }

    /// The route of a call to another node of the group.
    pub(crate) fn route_to(&self, node_id: NodeId) -> wire::Route {
        let (group_id, from_node_id) = (self.group_id, self.node_id);
        self.identity.stamp(wire::Route { group_id, from_node_id, to_node_id: node_id, ..wire::Route::default() })
    }
}

/// All members, with their addresses.
pub(crate) fn members(raft: &Raft) -> Vec<(NodeId, NodeAddress)> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.nodes().map(|(id, address)| (*id, address.clone())).collect()
}

/// Whose clocks count, and who leads.
fn circumstances(raft: &Raft) -> Circumstances {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let voters: BTreeSet<NodeId> = metrics.membership_config.voter_ids().collect();
    let leads = metrics.state == openraft::ServerState::Leader;
    let lease = Duration::from_millis(raft.config().election_timeout_max);
    let is_confirmed = leads && silence_of_majority(&metrics).is_some_and(|silence| silence < lease);
    Circumstances { voters, leader: metrics.current_leader, leads, is_confirmed }
}

/// Learns which cluster this is, and what the other members say; and, while this node leads, gives the cluster its id, and
/// notes who holds its data. Runs until the group stops.
pub(crate) async fn run(group: Group, announcer: Announcer) {
    let mut leadership = group.leadership.clone();
    loop {
        let Ok(Applied { cluster_id, holders, command_format }) = applied(&group.raft).await else { return };
        group.announcements.record_applied(command_format);
        group.identity.learn(cluster_id, &holders);
        let leads = leadership.borrow_and_update().is_local;
        let own_id = group.node_id;
        group.announcements.record(own_id, announcer.announce(group.identity.id(), None).into());
        ask_members(&group).await;
        if leads {
            let proposing = async {
                identify(&group, cluster_id, &holders).await;
                group.renew_zones().await;
                catch_up(&group).await;
            };
            // An entry waits for the clocks to agree, and they do so by these questions.
            let asking = async {
                while !group.clock.has_begun() {
                    tokio::time::sleep(FORMING_INTERVAL).await;
                    ask_members(&group).await;
                }
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = proposing => {}
                () = asking => {}
            }
        }
        let is_forming = group.identity.id().is_none() || leads && !group.clock.has_begun();
        let pause = if is_forming { FORMING_INTERVAL } else { INTERVAL };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

async fn ask_members(group: &Group) {
    group.announcements.ask(&group.raft, &group.links, &group.clock, |to| group.route_to(to)).await;
}

/// What this node's state says of the cluster.
struct Applied {
    cluster_id: Option<u64>,
    holders: Vec<NodeId>,
    command_format: u32,
}

async fn applied(raft: &Raft) -> Result<Applied, openraft::errors::Fatal<crate::types::TypeConfig>> {
    raft.with_state_machine(|state_machine: &mut StateMachine| {
        let machine = state_machine.machine();
        let applied = Applied {
            cluster_id: machine.cluster_id(),
            holders: machine.holders().to_vec(),
            command_format: machine.command_format_applied(),
        };
        Box::pin(async move { applied })
    })
    .await
}

/// Proposes what is new, once all members understand it; and that they do.
async fn identify(group: &Group, cluster_id: Option<u64>, holders: &[NodeId]) {
    let own_cluster = group.identity.id();
    let has_data = |node_id: &NodeId| {
        let said = group.announcements.of(*node_id).and_then(|said| said.cluster_id);
        own_cluster.is_some() && said == own_cluster && holders.binary_search(node_id).is_err()
    };
    let adopted = group.announcements.format_to_adopt(&group.raft).unwrap_or(0);
    let new: Vec<NodeId> = members(&group.raft).into_iter().map(|(id, _)| id).filter(has_data).collect();
    let offered = if cluster_id.is_none() { group.identity.fresh() } else { 0 };
    if offered == 0 && new.is_empty() && adopted == 0 {
        return;
    }
    let command = Command::Identify(Identify { cluster_id: offered, holders: new, format: adopted });
    match group.proposer.submit(command, Hurry::None).await.wait().await {
        Ok(_) => group.announcements.record_applied(adopted),
        Err(error) => tracing::debug!(%error, "the cluster has no id yet, or a member is not noted yet"),
    }
}

/// Sets machine time forward when the clocks were set right soon after the start of a cluster that had been down.
async fn catch_up(group: &Group) {
    let Some(set) = group.clock.catch_up() else { return };
    match group.proposer.submit(Command::SetMachineTime(set), Hurry::None).await.wait().await {
        Ok(Reply::MachineTimeSet(done)) => tracing::warn!(
            before_ms = done.before_ms,
            after_ms = done.after_ms,
            "machine time was set forward: the clocks were set right after the nodes had started"
        ),
        Ok(reply) => tracing::debug!(?reply, "machine time was not set forward yet"),
        Err(error) => tracing::debug!(%error, "machine time was not set forward yet"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identify() -> Command {
        Command::Identify(Identify::default())
    }

    fn announcement(command_format: u32) -> Announcement {
        wire::AnnounceResponse { version: "1.2.3".into(), command_format, ..Default::default() }.into()
    }

    #[test]
    fn a_command_waits_until_every_member_is_known_to_understand_it() {
        let announcements = Announcements::default();
        let check = || announcements.check(&identify(), 1..=3);
        announcements.record(1, announcement(2));
        announcements.record(2, announcement(3));
        let unknown = check().unwrap_err();
        assert_eq!((unknown.node_id, unknown.announcement.clone()), (3, None));
        assert!(unknown.to_string().contains("node 3 has not said yet"), "{unknown}");
        announcements.record(3, announcement(1));
        let old = check().unwrap_err();
        assert_eq!(
            old.to_string(),
            "to identify the cluster takes command format 2, and node 3, version 1.2.3, understands up to 1: upgrade it first"
        );
        announcements.record(3, Announcement::of_old_node());
        assert_eq!(check().unwrap_err().node_id, 3);
        announcements.record(3, announcement(2));
        assert_eq!(check(), Ok(()));
    }

    #[test]
    fn a_format_is_common_when_the_oldest_member_has_said_that_it_understands_it() {
        let announcements = Announcements::default();
        announcements.record(1, announcement(6));
        announcements.record(2, announcement(5));
        assert_eq!(announcements.common_format(1..=3), COMMAND_FORMAT_UNANNOUNCED);
        announcements.record(3, announcement(4));
        assert_eq!(announcements.common_format(1..=3), 4);
        announcements.record(3, announcement(7));
        assert_eq!(announcements.common_format(1..=3), 5);
        assert!(!announcements.has_applied(5));
        announcements.record_applied(5);
        assert!(announcements.has_applied(5) && !announcements.has_applied(6));
    }

    #[test]
    fn what_was_applied_once_needs_no_answer_of_a_member_that_is_down() {
        let announcements = Announcements::default();
        announcements.record_applied(1);
        assert!(announcements.check(&identify(), 1..=3).is_err());
        announcements.record_applied(2);
        assert_eq!(announcements.check(&identify(), 1..=3), Ok(()));
        let newer = Command::RemoveUser(dwell_machine::RemoveUser::default());
        assert_eq!(announcements.check(&newer, 1..=3).unwrap_err().needs, 3);
    }

    #[test]
    fn commands_of_the_first_format_need_no_announcement() {
        let command = Command::DetachAll(dwell_machine::DetachAll {});
        assert_eq!(Announcements::default().check(&command, 1..=3), Ok(()));
    }
}
