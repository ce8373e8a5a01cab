//! The enum of all commands.

use super::calendar::{DeclareCalendar, DeleteCalendar, ImportDates};
use super::cluster::{AdvanceIds, Identify};
use super::console_session::{ConsoleSession, EndConsoleSessions, TouchConsoleSessions};
use super::consumer::{Ack, Attach, Demand, Detach, DetachAll, Extend, Nack, Receive, Release, SetCredit};
use super::exchange::{Binding, DeclareExchange, DeleteExchange, DestinationKind, Unbind};
use super::file::{DeclareFile, RecordFileObject};
use super::message::{DeleteProducer, Publish, Transact};
use super::mutation::{ForgetHistory, MoveMatching, Mutate, MutateById, MutateMatching};
use super::namespace::{
    CreateNamespace, DeleteNamespace, DrainNode, FinishDeletion, PlaceNamespace, ResumeNamespace, SettleNamespace,
    UpdateNamespace,
};
use super::outbox::{OutboxId, OutboxReport};
use super::partition::{ConfirmTopologyChanges, Take};
use super::policy::{DeletePolicy, Policy, SetDefaultQueueType};
use super::push::HoldPush;
use super::queue::{DeclareQueue, DeleteQueue, UpdateQueue};
use super::schedule::{ControlSchedule, DeclareSchedule, DeleteSchedule, FireSchedules};
use super::storage_limits::StorageLimits;
use super::suspension::SetSuspension;
use super::time::SetClusterTime;
use super::time_zones::RenewTimeZones;
use super::user::{PutUser, RemoveUser, SetWriteGrants, SyncExternalUser};

/// A command for the state machine.
#[derive(Clone, PartialEq, prost::Oneof)]
#[allow(missing_docs, reason = "each variant is documented on the struct that it wraps")]
pub enum Command {
    #[prost(message, tag = "1")]
    DeclareQueue(DeclareQueue),
    #[prost(message, tag = "2")]
    DeleteQueue(DeleteQueue),
    #[prost(message, tag = "3")]
    Publish(Publish),
    #[prost(message, tag = "4")]
    Attach(Attach),
    #[prost(message, tag = "5")]
    Detach(Detach),
    #[prost(message, tag = "6")]
    SetCredit(SetCredit),
    #[prost(message, tag = "7")]
    Receive(Receive),
    #[prost(message, tag = "8")]
    Ack(Ack),
    #[prost(message, tag = "9")]
    Nack(Nack),
    #[prost(message, tag = "10")]
    Extend(Extend),
    #[prost(message, tag = "11")]
    Release(Release),
    #[prost(message, tag = "12")]
    DetachAll(DetachAll),
    #[prost(message, tag = "13")]
    UpdateQueue(UpdateQueue),
    #[prost(message, tag = "14")]
    DeclareExchange(DeclareExchange),
    #[prost(message, tag = "15")]
    DeleteExchange(DeleteExchange),
    #[prost(message, tag = "16")]
    Bind(Binding),
    #[prost(message, tag = "17")]
    Unbind(Unbind),
    #[prost(message, tag = "18")]
    Mutate(Mutate),
    #[prost(message, tag = "19")]
    MutateById(MutateById),
    #[prost(message, tag = "20")]
    MutateMatching(MutateMatching),
    #[prost(message, tag = "21")]
    Transact(Transact),
    #[prost(message, boxed, tag = "22")]
    DeclareSchedule(Box<DeclareSchedule>),
    #[prost(message, tag = "23")]
    DeleteSchedule(DeleteSchedule),
    #[prost(message, tag = "24")]
    ControlSchedule(ControlSchedule),
    #[prost(message, tag = "25")]
    Identify(Identify),
    #[prost(message, tag = "26")]
    PutUser(PutUser),
    #[prost(message, tag = "27")]
    RemoveUser(RemoveUser),
    #[prost(message, tag = "90")]
    SyncExternalUser(SyncExternalUser),
    #[prost(message, tag = "28")]
    SetClusterTime(SetClusterTime),
    #[prost(message, tag = "29")]
    RenewTimeZones(RenewTimeZones),
    #[prost(message, tag = "39")]
    AdvanceIds(AdvanceIds),
    #[prost(message, tag = "40")]
    MoveMatching(MoveMatching),
    #[prost(message, tag = "49")]
    ForgetHistory(ForgetHistory),
    #[prost(message, tag = "41")]
    FireSchedules(FireSchedules),
    #[prost(message, tag = "42")]
    CreateNamespace(CreateNamespace),
    #[prost(message, tag = "43")]
    UpdateNamespace(UpdateNamespace),
    #[prost(message, tag = "44")]
    DeleteNamespace(DeleteNamespace),
    #[prost(message, tag = "45")]
    PlaceNamespace(PlaceNamespace),
    #[prost(message, tag = "46")]
    SettleNamespace(SettleNamespace),
    #[prost(message, tag = "47")]
    DrainNode(DrainNode),
    #[prost(message, tag = "48")]
    FinishDeletion(FinishDeletion),
    #[prost(message, tag = "100")]
    ResumeNamespace(ResumeNamespace),
    #[prost(message, boxed, tag = "60")]
    SetPolicy(Box<Policy>),
    #[prost(message, tag = "61")]
    DeletePolicy(DeletePolicy),
    #[prost(message, tag = "62")]
    SetDefaultQueueType(SetDefaultQueueType),
    #[prost(message, tag = "63")]
    SetWriteGrants(SetWriteGrants),
    #[prost(message, tag = "64")]
    Demand(Demand),
    #[prost(message, tag = "65")]
    DeleteProducer(DeleteProducer),
    #[prost(message, tag = "66")]
    SetSuspension(SetSuspension),
    #[prost(message, tag = "67")]
    HoldPush(HoldPush),
    #[prost(message, tag = "70")]
    SetStorageLimits(StorageLimits),
    /// Asks every node to erase deleted data from its files.
    #[prost(message, tag = "105")]
    RequestErasure(()),
    #[prost(message, boxed, tag = "80")]
    OpenConsoleSession(Box<ConsoleSession>),
    #[prost(message, tag = "81")]
    TouchConsoleSessions(TouchConsoleSessions),
    #[prost(message, tag = "82")]
    EndConsoleSessions(EndConsoleSessions),
    #[prost(message, boxed, tag = "140")]
    DeclareFile(Box<DeclareFile>),
    #[prost(message, boxed, tag = "141")]
    RecordFileObject(Box<RecordFileObject>),
    #[prost(message, boxed, tag = "117")]
    Pinned(Box<Pinned>),
    #[prost(message, tag = "120")]
    ReportOutbox(OutboxReport),
    /// Records that the leader has received no report for [`crate::limits::OUTBOX_SILENCE_MS_MAX`].
    #[prost(message, tag = "121")]
    MarkOutboxAbsent(OutboxId),
    /// Deletes the status of an outbox.
    #[prost(message, tag = "122")]
    DeleteOutbox(OutboxId),
    #[prost(message, boxed, tag = "130")]
    DeclareCalendar(Box<DeclareCalendar>),
    #[prost(message, tag = "131")]
    DeleteCalendar(DeleteCalendar),
    #[prost(message, boxed, tag = "132")]
    ImportDates(Box<ImportDates>),
    #[prost(message, tag = "150")]
    Take(Take),
    #[prost(message, boxed, tag = "151")]
    ReplayTopologyChange(Box<TopologyChange>),
    #[prost(message, tag = "152")]
    ConfirmTopologyChanges(ConfirmTopologyChanges),
}

/// A command that partition 0 has applied, and that the other partitions repeat in the same order. It is also a row of
/// [`crate::Table::TopologyChanges`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct TopologyChange {
    /// The position among the namespace's changes, from 1.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// The last queue ID before the command. Clients know queues by ID, so a queue has the same one in all partitions.
    #[prost(uint64, tag = "4")]
    pub last_queue: u64,
    /// A command that [changes the topology](Command::changes_topology).
    #[prost(oneof = "Command", tags = "1, 2, 13, 14, 15, 16, 17, 60, 61, 62, 117, 130, 131, 132")]
    pub command: Option<Command>,
}

/// A command that applies only if the queue that it names has a given ID. Otherwise, it is refused as if the queue did
/// not exist. IDs are never reused, so a late command cannot reach a new queue with the same name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Pinned {
    /// The required ID. No queue has the ID 0.
    #[prost(uint64, tag = "1")]
    pub queue_id: u64,
    /// A command that has a [`Command::pinnable_queue`].
    #[prost(oneof = "Command", tags = "2, 4, 7, 16, 17, 18, 19, 20, 40")]
    pub command: Option<Command>,
}

impl Command {
    /// Wraps the command in [`Pinned`], if it can be pinned and there is an ID. Add the user and the digest first.
    pub fn pinned_to(self, queue_id: Option<u64>) -> Command {
        match queue_id.filter(|_| self.pinnable_queue().is_some()) {
            Some(queue_id) => Command::Pinned(Box::new(Pinned { queue_id, command: Some(self) })),
            None => self,
        }
    }

    /// Returns the command without its [`Pinned`] wrapper.
    pub fn unpinned(&self) -> &Command {
        match self {
            Command::Pinned(pinned) => pinned.command.as_ref().unwrap_or(self),
            _ => self,
        }
    }

    /// Returns the name of the queue whose ID a pin checks, or `None` if the command cannot be pinned.
    pub fn pinnable_queue(&self) -> Option<&str> {
        match self {
            Command::DeleteQueue(DeleteQueue { queue, .. })
            | Command::Attach(Attach { queue, .. })
            | Command::Receive(Receive { queue, .. })
            | Command::Mutate(Mutate { queue, .. })
            | Command::MutateById(MutateById { queue, .. })
            | Command::MutateMatching(MutateMatching { queue, .. })
            | Command::MoveMatching(MoveMatching { queue, .. }) => Some(queue),
            Command::Bind(binding) | Command::Unbind(Unbind { binding, .. }) => {
                (binding.destination_kind() == DestinationKind::Queue).then_some(binding.destination.as_str())
            }
            _ => None,
        }
    }

    /// Returns whether the command can make a retained dead letter routable. Removing a binding can do so by
    /// diverting messages to an alternate exchange.
    pub(crate) fn changes_routes(&self) -> bool {
        matches!(
            self.unpinned(),
            Command::DeclareQueue(_)
                | Command::UpdateQueue(_)
                | Command::DeleteQueue(_)
                | Command::DeclareExchange(_)
                | Command::DeleteExchange(_)
                | Command::Bind(_)
                | Command::Unbind(_)
                | Command::SetWriteGrants(_)
                | Command::ReplayTopologyChange(_)
        )
    }

    /// Returns whether every partition of a namespace must apply the command.
    pub fn changes_topology(&self) -> bool {
        matches!(
            self.unpinned(),
            Command::DeclareQueue(_)
                | Command::DeleteQueue(_)
                | Command::UpdateQueue(_)
                | Command::DeclareExchange(_)
                | Command::DeleteExchange(_)
                | Command::Bind(_)
                | Command::Unbind(_)
                | Command::SetPolicy(_)
                | Command::DeletePolicy(_)
                | Command::SetDefaultQueueType(_)
                | Command::DeclareCalendar(_)
                | Command::DeleteCalendar(_)
                | Command::ImportDates(_)
        )
    }

    /// Returns whether the command can change the namespace catalog. The new catalog depends only on the command and
    /// the previous catalog.
    pub fn is_catalog_command(&self) -> bool {
        matches!(
            self,
            Command::CreateNamespace(_)
                | Command::UpdateNamespace(_)
                | Command::DeleteNamespace(_)
                | Command::PlaceNamespace(_)
                | Command::SettleNamespace(_)
                | Command::DrainNode(_)
                | Command::FinishDeletion(_)
        )
    }
}
