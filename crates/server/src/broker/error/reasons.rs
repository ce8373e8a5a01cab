//! The reasons that clients receive for the errors of lower layers.

use dwell_consensus::leader::error::MembershipError;
use dwell_consensus::maintenance::backup::BackupError;
use dwell_consensus::maintenance::replay::ReplayError;
use dwell_consensus::raft::error::DigestError;
use dwell_consensus::replica::snapshots::SnapshotError;
use dwell_machine::Refusal;
use dwell_proto::v1::{ErrorReason as Reason, Failure};

use crate::maintenance::restore::NamespaceRestoreError;

/// Converts a refusal, with the metadata that `errors.proto` lists for its reason.
pub fn of_refusal(refusal: &Refusal) -> Failure {
    let new = |reason| Failure::new(reason, refusal);
    match refusal {
        Refusal::BadNamespace { field, problem } => Failure::invalid_field(field, problem),
        Refusal::InvalidCombination(invalid) => Failure::invalid_field(invalid.field, invalid.problem),
        Refusal::CalendarPartitioned { .. } => new(Reason::NotPartitionable),
        Refusal::PushQueryMissing => new(Reason::InvalidField).with("field", "settings.push.url"),
        Refusal::PushHeaderMissing { .. } => new(Reason::InvalidField).with("field", "settings.push.headers"),
        Refusal::Unpushable { queue, .. } => new(Reason::InvalidRequest).with("queue", queue),
        Refusal::QueueNotFound { queue } => new(Reason::QueueNotFound).with("queue", queue),
        Refusal::ExchangeNotFound { exchange } => new(Reason::ExchangeNotFound).with("exchange", exchange),
        Refusal::BadCalendar { field, problem } => Failure::invalid_field(&format!("definition.{field}"), problem),
        Refusal::CalendarNotFound { calendar } => new(Reason::CalendarNotFound).with("calendar", calendar),
        Refusal::NoDueTime { calendar, .. }
        | Refusal::ExpiresBeforeDue { calendar, .. }
        | Refusal::TooManyCalendarDates { calendar, .. } => new(Reason::InvalidRequest).with("calendar", calendar),
        Refusal::CalendarInUse { calendar, .. } | Refusal::CalendarZoneInUse { calendar, .. } => {
            new(Reason::CalendarInUse).with("calendar", calendar)
        }
        Refusal::CalendarDiffers { calendar, field, version } => {
            new(Reason::CalendarConflict).with("calendar", calendar).with("field", field).with("version", version)
        }
        Refusal::ImportSuperseded { calendar, version } => {
            new(Reason::CalendarConflict).with("calendar", calendar).with("field", "imported").with("version", version)
        }
        Refusal::PolicyNotFound { policy } => new(Reason::PolicyNotFound).with("policy", policy),
        Refusal::ScheduleNotFound { schedule } => new(Reason::ScheduleNotFound).with("schedule", schedule),
        Refusal::NamespaceNotFound { namespace } => new(Reason::NamespaceNotFound).with("namespace", namespace),
        Refusal::GroupNotFound { .. } => new(Reason::NamespaceNotFound),
        Refusal::UserNotFound { user } => new(Reason::UserNotFound).with("user", user),
        Refusal::QueueDiffers { queue, field, current, requested, version } => new(Reason::QueueConflict)
            .with("queue", queue)
            .with("field", field)
            .with("current", current)
            .with("requested", requested)
            .with("version", version),
        Refusal::ExchangeDiffers { exchange, field } => {
            new(Reason::ExchangeConflict).with("exchange", exchange).with("field", field)
        }
        Refusal::ScheduleDiffers { schedule, version } => {
            new(Reason::ScheduleConflict).with("schedule", schedule).with("version", version)
        }
        Refusal::NamespaceDiffers { namespace, field } => {
            new(Reason::NamespaceConflict).with("namespace", namespace).with("field", field)
        }
        Refusal::QueueHasExclusiveOwner { queue } => new(Reason::QueueOwned).with("queue", queue),
        Refusal::UserExists { user } => new(Reason::UserExists).with("user", user),
        Refusal::ExchangeIsInternal { exchange } => new(Reason::ExchangeInternal).with("exchange", exchange),
        Refusal::RecallDenied { .. } | Refusal::ScheduleSuspended { .. } => new(Reason::PermissionDenied),
        Refusal::SettingUnknown { .. } => new(Reason::UnknownField),
        Refusal::TooManyCopies { .. } | Refusal::TooMuchCopying { .. } | Refusal::TooMuchRouting { .. } => {
            new(Reason::BatchTooLarge)
        }
        Refusal::TooManyTargets { .. }
        | Refusal::HandlesTooLarge { .. }
        | Refusal::TooManyHeldWithId { .. }
        | Refusal::NothingToDo
        | Refusal::BadCursor
        | Refusal::TimeOutOfRange { .. }
        | Refusal::BadTimeZones { .. }
        | Refusal::InvalidWeight { .. }
        | Refusal::ScheduleNeverOpen { .. }
        | Refusal::ScheduleInOtherZone { .. }
        | Refusal::BadRecurrence { .. } => new(Reason::InvalidRequest),
        Refusal::QueueFull { queue } => new(Reason::QueueFull).with("queue", queue),
        Refusal::TooManyQueues { .. }
        | Refusal::TooManyPushQueues { .. }
        | Refusal::TooManyExchanges { .. }
        | Refusal::TooManyBindings { .. }
        | Refusal::TooManyPolicies { .. }
        | Refusal::TooManyProducers { .. }
        | Refusal::TooManyOutboxes { .. }
        | Refusal::TooManyFiles { .. }
        | Refusal::FileTooLarge { .. }
        | Refusal::TooManySchedules { .. }
        | Refusal::TooManyCalendars { .. }
        | Refusal::TooManyCalendarUsers { .. }
        | Refusal::TooManyConsumers { .. }
        | Refusal::TooManyLeases { .. }
        | Refusal::DefinitionsTooLarge { .. }
        | Refusal::UserQuotaExceeded { .. }
        | Refusal::TooManyNamespaces { .. }
        | Refusal::TooManyDraining { .. }
        | Refusal::TooManyTopologyChanges { .. }
        | Refusal::TooManyPermissions { .. }
        | Refusal::TooManyUsers { .. } => new(Reason::LimitReached),
        Refusal::QueueNotEmpty { queue, .. }
        | Refusal::QueueHasBacklog { queue, .. }
        | Refusal::QueueAwaitsHeld { queue, .. } => new(Reason::QueueNotEmpty).with("queue", queue),
        Refusal::QueueInUse { queue, .. } | Refusal::QueueInExclusiveUse { queue, .. } => {
            new(Reason::QueueInUse).with("queue", queue)
        }
        Refusal::StaleAttach { .. } => new(Reason::ConsumerDisplaced),
        Refusal::InDelayQueue { queue } => new(Reason::InDelayQueue).with("queue", queue),
        Refusal::QueueNameReserved { .. } => new(Reason::InvalidField).with("field", "queue"),
        Refusal::HoldingQueueTarget { queue } => new(Reason::InvalidField).with("field", "queue").with("queue", queue),
        Refusal::HoldingQueuePaused { .. } => new(Reason::InvalidField).with("field", "settings.paused"),
        Refusal::NoRoomToRetry { queue } => new(Reason::NoRoomToRetry).with("queue", queue),
        Refusal::SettingFixed { field } => new(Reason::SettingImmutable).with("field", field),
        Refusal::SingleActiveConsumer { queue } => new(Reason::ConsumerRequired).with("queue", queue),
        Refusal::ExchangeInUse { exchange, .. } => new(Reason::ExchangeInUse).with("exchange", exchange),
        Refusal::Unroutable { exchange, routing_key } => {
            new(Reason::Unroutable).with("exchange", exchange).with("routing_key", routing_key)
        }
        Refusal::LeaseLost { queue, sequence } => {
            new(Reason::LeaseLost).with("queue", queue).with("sequence", sequence)
        }
        Refusal::SequenceGap { expected, .. } => new(Reason::SequenceGap).with("expected", expected),
        Refusal::SequenceTooOld { oldest, .. } => new(Reason::SequenceTooOld).with("oldest", oldest),
        Refusal::SequenceReused { .. } => new(Reason::SequenceReused),
        Refusal::ProducerEnded { .. } => new(Reason::ProducerEnded),
        Refusal::PositionMismatch { .. } => new(Reason::PositionMismatch),
        Refusal::ProducerNotFound { .. } => new(Reason::ProducerNotFound),
        Refusal::OutboxNotFound { .. } => new(Reason::OutboxNotFound),
        Refusal::FileChanged { .. } => new(Reason::ConcurrentChange),
        Refusal::NotTheFirstUser
        | Refusal::LastAdministrator { .. }
        | Refusal::UserIsExternal { .. }
        | Refusal::UserNameTaken { .. }
        | Refusal::NoInitialUser => new(Reason::UserChangeRefused),
        Refusal::DefaultNamespace | Refusal::NamespaceDeleting { .. } => new(Reason::NamespaceChangeRefused),
        Refusal::TimeWasSet { .. } | Refusal::TimeMismatch { .. } => new(Reason::TimeChangeRefused),
        Refusal::TimeZonesNotNewer { .. } | Refusal::TimeZoneInUse { .. } | Refusal::TimeZoneInCalendar { .. } => {
            new(Reason::TimeZonesRefused)
        }
        Refusal::TimeBeingSet | Refusal::ScheduleChanged { .. } | Refusal::PlacementConflict { .. } => {
            new(Reason::ConcurrentChange)
        }
    }
}

pub fn of_membership(error: &MembershipError) -> Reason {
    match error {
        MembershipError::NotLeader
        | MembershipError::HandedOver { .. }
        | MembershipError::NotTakenOver(_)
        | MembershipError::Unknown(_) => Reason::Unavailable,
        MembershipError::InProgress => Reason::ConcurrentChange,
        MembershipError::NotMember(_) => Reason::NodeNotFound,
        MembershipError::AddressTaken { .. } => Reason::AddressInUse,
        MembershipError::NotCaughtUp { .. }
        | MembershipError::NoQuorum { .. }
        | MembershipError::LastVoter(_)
        | MembershipError::MayBootstrapAgain(_)
        | MembershipError::NotVoter(_)
        | MembershipError::NoSuccessor(_)
        | MembershipError::Refused(_) => Reason::MembershipChangeRefused,
    }
}

pub fn of_restore(error: &NamespaceRestoreError) -> Reason {
    match error {
        NamespaceRestoreError::Exists(_) => Reason::NamespaceConflict,
        NamespaceRestoreError::Stalled(_) => Reason::DeadlineExceeded,
        NamespaceRestoreError::Rows(_)
        | NamespaceRestoreError::Replay(ReplayError::Rows(_))
        | NamespaceRestoreError::TooNew(_)
        | NamespaceRestoreError::WrongPartition { .. }
        | NamespaceRestoreError::Ahead(_) => Reason::BackupIncompatible,
        NamespaceRestoreError::State(error) | NamespaceRestoreError::Replay(ReplayError::State(error)) => {
            if error.is_disk_full() { Reason::OutOfSpace } else { Reason::Internal }
        }
        NamespaceRestoreError::Snapshot(error) if error.is_disk_full() => Reason::OutOfSpace,
        NamespaceRestoreError::Snapshot(_) | NamespaceRestoreError::Io(_) | NamespaceRestoreError::Membership(_) => {
            Reason::Internal
        }
        NamespaceRestoreError::OutOfOrder
        | NamespaceRestoreError::TooLarge
        | NamespaceRestoreError::BaseIndex(_)
        | NamespaceRestoreError::Replay(_) => Reason::InvalidRequest,
    }
}

pub fn of_digest(error: &DigestError) -> Reason {
    match error {
        DigestError::Passed { .. } | DigestError::TooFarAhead { .. } => Reason::LogIndexUnavailable,
        DigestError::TooManyWaiting => Reason::Overloaded,
        DigestError::NotReached { .. } => Reason::DeadlineExceeded,
        DigestError::Unreadable(_) => Reason::Internal,
        DigestError::Stopped => Reason::Unavailable,
    }
}

pub fn of_snapshot(error: &SnapshotError) -> Reason {
    match error {
        SnapshotError::Nothing => Reason::LogIndexUnavailable,
        SnapshotError::NotMade(_) => Reason::DeadlineExceeded,
        SnapshotError::DiskFull(_) => Reason::OutOfSpace,
        SnapshotError::Failed(_) => Reason::Internal,
        SnapshotError::Stopped(_) => Reason::Unavailable,
    }
}

pub fn of_backup(error: &BackupError) -> Reason {
    match error {
        BackupError::NotReached { .. } | BackupError::Stalled(_) => Reason::DeadlineExceeded,
        BackupError::TooMany { .. } => Reason::Overloaded,
        BackupError::Unreadable(_) | BackupError::Position(_) | BackupError::Metadata(_) => Reason::DataLoss,
        BackupError::Abandoned => Reason::Cancelled,
        BackupError::Stopped => Reason::Unavailable,
    }
}
