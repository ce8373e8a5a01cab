//! Command formats: the feature gate for rolling upgrades.
//!
//! A node must not skip a committed command, so it stops if it cannot interpret one. A leader therefore proposes a
//! command only when every member supports the command's [format](Command::format). Applying the first command in a
//! newer format *adopts* that format. The format is recorded in the state store, which older releases can then no
//! longer open.
//!
//! Each release introduces at most one format. When you add a command, or a field that the previous release must not
//! ignore, list it in [`Command::gated_feature`]. If the command must remain usable without the new field during an
//! upgrade, list the field in `Command::clear_v0_2_fields` instead.

use super::cluster::Identify;
use super::consumer::Attach;
use super::exchange::{ExchangeKind, Unbind};
use super::kind::Command;
use super::message::{PublishMessage, Transact};
use super::mutation::{MutateMatching, RedriveMatching};
use super::queue::{DeclareQueue, QueueSettings};
use super::schedule::{DeclareSchedule, Pattern};

/// The command format of Dwell 0.1.0, which is the oldest supported format. Lower format numbers were never released.
pub const FORMAT_V0_1: u32 = 14;

/// The command format of Dwell 0.2.0, which adds namespaces.
pub const FORMAT_V0_2: u32 = 16;

/// The newest command format that this build supports and announces to its peers.
pub const COMMAND_FORMAT: u32 = FORMAT_V0_2;

/// The error returned when stored data is intact but has a format that this build does not support. Unlike corrupt
/// data, such data must never be replaced automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedFormat {
    /// The data was written by a pre-release version that predates [`FORMAT_V0_1`].
    #[error(
        "stored data uses an unsupported pre-release command format (oldest supported: {FORMAT_V0_1}); upgrade the \
         node to Dwell 0.1.0 first (see docs/operations/upgrades.md)"
    )]
    PreRelease,
    /// The stored data uses a command format that is newer than [`COMMAND_FORMAT`]. Contains the number of that format.
    #[error(
        "stored data uses command format {0}, but the newest supported format is {COMMAND_FORMAT}; upgrade this node"
    )]
    Newer(u32),
}

impl UnsupportedFormat {
    /// Fails unless this build supports `format`.
    pub(crate) fn check(format: u32) -> Result<(), UnsupportedFormat> {
        match format {
            ..FORMAT_V0_1 => Err(UnsupportedFormat::PreRelease),
            FORMAT_V0_1..=COMMAND_FORMAT => Ok(()),
            _ => Err(UnsupportedFormat::Newer(format)),
        }
    }
}

impl Command {
    /// Returns a command that upgrades the state machine to the given command format.
    pub fn adopt_format(format: u32) -> Command {
        Command::Identify(Identify { format, ..Identify::default() })
    }

    /// Returns a command that upgrades the state machine to [`COMMAND_FORMAT`].
    ///
    /// Every log must begin by selecting a command format. Code that runs a state machine without a cluster, such as a
    /// test or benchmark, must therefore apply this command first.
    pub fn adopt_current_format() -> Command {
        Command::adopt_format(COMMAND_FORMAT)
    }

    /// Returns the command format version that a node must support to apply this command.
    pub fn format(&self) -> u32 {
        self.adopted_format().unwrap_or(FORMAT_V0_1)
    }

    /// Returns a description of the feature that makes this command require [`FORMAT_V0_2`], or `None` if Dwell 0.1.0
    /// can apply the command.
    pub fn gated_feature(&self) -> Option<&'static str> {
        Some(match self {
            Command::PutUser(put) if put.other_namespace().is_some() => "granting a permission for a namespace",
            Command::CreateNamespace(create) if create.origin != 0 => "restoring a namespace",
            Command::CreateNamespace(_) => "creating a namespace",
            Command::UpdateNamespace(_) => "updating a namespace",
            Command::DeleteNamespace(_) => "deleting a namespace",
            Command::PlaceNamespace(_) | Command::SettleNamespace(_) => "moving a namespace",
            Command::DrainNode(_) => "draining a node",
            Command::SetPolicy(_) | Command::DeletePolicy(_) => "changing a policy",
            Command::SetDefaultQueueType(_) => "setting the default queue type",
            Command::DeclareExchange(declare) if declare.kind() == ExchangeKind::ConsistentHash => {
                "declaring a consistent-hash exchange"
            }
            Command::DeclareSchedule(declare) if declare.definition.firings_max > 0 => "limiting a schedule's firings",
            Command::DeclareSchedule(declare) if declare.definition.skip_overlapping => "skipping overlapping runs",
            Command::DeclareSchedule(declare)
                if matches!(declare.definition.recurrence.pattern, Some(Pattern::CalendarInterval(_))) =>
            {
                "declaring a calendar interval"
            }
            Command::DeclareSchedule(declare) if declare.if_revision.is_some() => "updating a schedule conditionally",
            Command::Demand(_) => "on-demand delivery",
            Command::Release(release) if release.limit > 0 => "limiting the size of a tick",
            Command::Publish(publish) | Command::Transact(Transact { publish, .. })
                if publish.messages.iter().any(|message| message.on_conflict.is_some()) =>
            {
                "publishing with `on_conflict`"
            }
            Command::DeclareSchedule(declare) if declare.definition.message.on_conflict.is_some() => {
                "publishing with `on_conflict`"
            }
            Command::DeclareQueue(declare) if has_job_settings(&declare.settings) => JOB_SETTINGS_FEATURE,
            Command::UpdateQueue(update)
                if update.fields.iter().any(|field| JOB_SETTINGS.contains(&field.as_str())) =>
            {
                JOB_SETTINGS_FEATURE
            }
            Command::SetWriteGrants(_) => "replicating write permissions",
            Command::UpdateQueue(update) if update.fields.iter().any(|field| field == "dead_letter_strategy") => {
                "changing the dead-letter strategy"
            }
            Command::DeclareQueue(DeclareQueue { settings, .. })
                if settings.amqp.is_none() && settings.dead_letter_strategy != 0 =>
            {
                "choosing a dead-letter strategy"
            }
            Command::MutateMatching(MutateMatching { filter, .. })
            | Command::RedriveMatching(RedriveMatching { filter, .. })
                if filter.retained =>
            {
                "selecting retained dead letters"
            }
            Command::MutateMatching(MutateMatching { filter, .. })
            | Command::RedriveMatching(RedriveMatching { filter, .. })
                if !filter.absent_headers.is_empty() =>
            {
                "selecting messages by absent headers"
            }
            _ => return None,
        })
    }

    /// Clears the optional fields that Dwell 0.1.0 does not decode. Until [`FORMAT_V0_2`] is adopted, this makes every
    /// replica apply the same command.
    pub(crate) fn clear_v0_2_fields(&mut self) {
        match self {
            Command::DeclareQueue(DeclareQueue { settings, .. }) => {
                (settings.amqp, settings.dead_letter_strategy) = (None, 0);
            }
            Command::Publish(publish) | Command::Transact(Transact { publish, .. }) => {
                publish.messages.iter_mut().for_each(PublishMessage::clear_v0_2_fields);
            }
            Command::DeclareSchedule(declare) => declare.definition.message.clear_v0_2_fields(),
            Command::Attach(attach) => attach.supports_demand = false,
            Command::DeclareExchange(declare) => (declare.hash_header, declare.hash_property) = (String::new(), 0),
            Command::Bind(binding) | Command::Unbind(Unbind { binding }) => binding.declared_with.clear(),
            _ => {}
        }
    }

    /// Returns the command format that the state machine upgrades to when it applies this command, if any.
    pub(crate) fn adopted_format(&self) -> Option<u32> {
        match self {
            Command::Identify(identify) => Some(identify.format).filter(|format| *format != 0),
            _ => self.gated_feature().map(|_| FORMAT_V0_2),
        }
    }

    /// Returns whether the command may appear in the log before a command format has been selected.
    ///
    /// A leader running Dwell 0.1.0 selects the format only after every member has responded. Until then, it may commit
    /// the commands listed here, which behave the same in all formats. Any other command that early in the log must
    /// have been applied by a pre-release build with different semantics. Replaying it would cause the replica to
    /// diverge.
    pub(crate) fn may_precede_adoption(&self) -> bool {
        matches!(
            self,
            Command::DetachAll(_)
                | Command::Identify(_)
                | Command::Release(_)
                | Command::SetClusterTime(_)
                | Command::RenewTimeZones(_)
                | Command::PutUser(_)
        )
    }

    /// Checks that this build supports the command. Fails if the command requires an unsupported format or relies on
    /// pre-release behavior.
    pub(super) fn check_supported(&self) -> Result<(), UnsupportedFormat> {
        match self {
            Command::Attach(attach) if attach.rules < Attach::RULES => Err(UnsupportedFormat::PreRelease),
            Command::DeclareSchedule(declare) if declare.rules < DeclareSchedule::RULES => {
                Err(UnsupportedFormat::PreRelease)
            }
            _ => UnsupportedFormat::check(self.format()),
        }
    }
}

const JOB_SETTINGS_FEATURE: &str = "setting rate limits, concurrency limits, round-robin delivery or history options";
const JOB_SETTINGS: [&str; 6] =
    ["rate_limit", "concurrency_max", "group_rate_limit", "group_concurrency_max", "round_robin", "history"];

fn has_job_settings(settings: &QueueSettings) -> bool {
    let mut selected = QueueSettings::default();
    for field in JOB_SETTINGS {
        selected.copy_field(settings, field);
    }
    selected != QueueSettings::default()
}
