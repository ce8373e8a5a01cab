//! Types that select the messages to recall, reschedule, expire, retry or move.

use std::time::{Duration, SystemTime};

use dwell_proto::v1;
use dwell_proto::v1::new_time::Visible;
use dwell_proto::v1::target::By;

use crate::connection::scope::Scope;
use crate::types::error::Error;
use crate::types::message::{milliseconds, since_epoch_ms};

/// Specific messages in a queue, identified by handle, sequence number or message ID.
#[derive(Debug, Clone, PartialEq)]
pub struct Target {
    target: v1::Target,
    /// The namespace from the message handle. Empty unless the target was created with `Target::handle`.
    namespace: String,
}

impl Target {
    /// Targets the message with the given handle. The handle must belong to the client's namespace.
    pub fn handle(handle: &v1::Handle) -> Target {
        Target { namespace: handle.namespace.clone(), ..Target::sequences(handle.queue.clone(), [handle.sequence]) }
    }

    /// Selects messages by the sequence numbers in their handles. Accepts 1 to 1000 sequence numbers.
    pub fn sequences(queue: impl Into<String>, sequences: impl IntoIterator<Item = u64>) -> Target {
        let sequences = v1::Sequences { sequences: sequences.into_iter().collect() };
        Target::new(queue.into(), By::Sequences(sequences))
    }

    /// Targets all messages with the given [`PublishMessage::message_id`](crate::PublishMessage::message_id), up to
    /// 1000 per call.
    pub fn message_id(queue: impl Into<String>, message_id: impl Into<String>) -> Target {
        Target::new(queue.into(), By::MessageId(message_id.into()))
    }

    fn new(queue: String, by: By) -> Target {
        Target { target: v1::Target { queue, by: Some(by), ..Default::default() }, namespace: String::new() }
    }

    /// Also targets leased messages, and revokes their leases. Their outcome is
    /// [`Revoked`](crate::MutationOutcome::Revoked), and their deliveries are [cancelled](crate::Delivery::cancelled).
    pub fn revoke(mut self) -> Target {
        self.target.revoke = true;
        self
    }

    /// Makes a recall also delete the history of the jobs, with their IDs, errors and stack traces, in every queue that
    /// they have passed through. This also works for jobs that have already finished. Other operations reject it.
    pub fn forget_history(mut self) -> Target {
        self.target.forget_history = true;
        self
    }

    /// Skips messages with sequence numbers up to and including `sequence`. Applies only if the target is a message ID.
    ///
    /// Use this for paging: if a result has [`has_more`](super::Mutation::has_more) set, pass the sequence number of
    /// the last message in that result.
    pub fn after(mut self, sequence: u64) -> Target {
        self.target.after = sequence;
        self
    }

    pub(crate) fn into_proto(self, scope: &Scope) -> Result<v1::Target, Error> {
        scope.check_handle(&self.namespace)?;
        Ok(self.target)
    }
}

/// A message filter. A message matches if it satisfies every condition, so an empty filter matches all messages.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Filter(v1::Filter);

impl Filter {
    /// Creates an empty filter.
    pub fn new() -> Filter {
        Filter::default()
    }

    /// Matches messages in `state`. Call this repeatedly to match any of several states.
    ///
    /// A bulk reschedule, expiry or move skips retained and failed messages unless their state is named.
    pub fn state(mut self, state: v1::MessageState) -> Filter {
        self.0.states.push(state.into());
        self
    }

    /// Matches messages with exactly this ID. An empty ID is no condition.
    pub fn message_id(mut self, id: impl Into<String>) -> Filter {
        self.0.message_id = id.into();
        self
    }

    /// Matches messages whose ID starts with `prefix`.
    pub fn message_id_prefix(mut self, prefix: impl Into<String>) -> Filter {
        self.0.message_id_prefix = prefix.into();
        self
    }

    /// Matches messages whose header `key` equals `value`.
    pub fn header(mut self, key: impl Into<String>, value: impl Into<String>) -> Filter {
        self.0.headers.insert(key.into(), value.into());
        self
    }

    /// Matches messages whose due time is `at_ms` or later (in milliseconds since the Unix epoch).
    pub fn due_from_ms(mut self, at_ms: i64) -> Filter {
        self.0.due_from_ms = Some(at_ms);
        self
    }

    /// Matches messages whose due time is before `at_ms` (milliseconds since the Unix epoch).
    pub fn due_before_ms(mut self, at_ms: i64) -> Filter {
        self.0.due_before_ms = Some(at_ms);
        self
    }

    /// Matches the messages with this [`error_group`](crate::LastFailure::error_group), by default in every state.
    pub fn error_group(mut self, id: impl Into<String>) -> Filter {
        self.0.error_group = Some(id.into());
        self
    }

    /// Matches messages that wait for another attempt after a failed one.
    pub fn retrying(mut self) -> Filter {
        self.0.retrying = true;
        self
    }

    /// Matches messages with at least this priority.
    pub fn priority_min(mut self, priority: u8) -> Filter {
        self.0.priority_min = priority.into();
        self
    }

    /// Matches messages with at most this priority.
    pub fn priority_max(mut self, priority: u8) -> Filter {
        self.0.priority_max = Some(priority.into());
        self
    }

    pub(crate) fn into_proto(self) -> v1::Filter {
        self.0
    }
}

/// The messages that a bulk mutation applies to: those that match a filter, a list of handles, or a whole queue.
///
/// The server rejects an empty filter with [`Error::InvalidArgument`](crate::Error::InvalidArgument), to prevent
/// selecting every message by accident. Use `Selection::all` to select a whole queue.
#[derive(Debug, Clone, PartialEq)]
pub struct Selection(v1::Selection);

impl Selection {
    /// Selects every message in a queue.
    pub fn all(queue: impl Into<String>) -> Selection {
        Selection(v1::Selection { queue: queue.into(), all: true, ..Default::default() })
    }

    /// Selects the messages in a queue that match `filter`, which must not be empty.
    pub fn matching(queue: impl Into<String>, filter: Filter) -> Selection {
        Selection(v1::Selection { queue: queue.into(), filter: Some(filter.into_proto()), ..Default::default() })
    }

    /// Selects the messages that match `filter`, which must not be empty, in all queues from which the user may recall.
    /// Check [`MutationProgress::queues_denied`](crate::MutationProgress::queues_denied).
    pub fn in_all_queues(filter: Filter) -> Selection {
        Selection(v1::Selection { all_queues: true, ..Selection::matching("", filter).0 })
    }

    /// Selects those of 1 to 1000 messages that match `filter`, which may be empty. The others are counted in
    /// [`MutationProgress::not_found`](crate::MutationProgress::not_found).
    pub fn handles(handles: impl IntoIterator<Item = v1::Handle>, filter: Filter) -> Selection {
        Selection(v1::Selection { handles: handles.into_iter().collect(), ..Selection::matching("", filter).0 })
    }

    /// Also selects leased messages, and revokes their leases.
    pub fn revoke(mut self) -> Selection {
        self.0.revoke = true;
        self
    }

    /// Makes a recall also delete the history of the matching jobs. See [`Target::forget_history`].
    pub fn forget_history(mut self) -> Selection {
        self.0.forget_history = true;
        self
    }

    /// Makes this a dry run. Matching messages are counted in
    /// [`MutationProgress::matched`](crate::MutationProgress::matched) but not changed.
    pub fn dry_run(mut self) -> Selection {
        self.0.dry_run = true;
        self
    }

    pub(super) fn into_proto(self) -> v1::Selection {
        self.0
    }
}

/// The new due time of a rescheduled message.
#[derive(Debug, Clone, PartialEq)]
pub struct NewTime(v1::NewTime);

impl NewTime {
    /// Reschedules the message with the given delay, counted from when the change is committed. The delay has
    /// millisecond resolution and must be at most ten years.
    pub fn delay(delay: Duration) -> NewTime {
        NewTime(v1::NewTime { visible: Some(Visible::DelayMs(milliseconds(delay))), calendar: None })
    }

    /// Reschedules the message for the time `at`, which must be within ten years of now. A time in the past makes the
    /// message due immediately.
    pub fn due_at(at: SystemTime) -> NewTime {
        NewTime::due_at_ms(since_epoch_ms(at))
    }

    /// Reschedules the message for `at_ms`, in milliseconds since the Unix epoch.
    pub fn due_at_ms(at_ms: i64) -> NewTime {
        NewTime(v1::NewTime { visible: Some(Visible::DueAtMs(at_ms)), calendar: None })
    }

    /// Reschedules the message for the time at which the change is committed.
    pub fn now() -> NewTime {
        NewTime::delay(Duration::ZERO)
    }

    /// Lets a calendar compute the due time from this one, as [`PublishMessage::calendar`](crate::PublishMessage::calendar)
    /// does. [`Mutation::due_at_ms`](super::Mutation::due_at_ms) reports the result.
    pub fn calendar(mut self, calendar: v1::CalendarTiming) -> NewTime {
        self.0.calendar = Some(calendar);
        self
    }

    pub(crate) fn into_proto(self) -> v1::NewTime {
        self.0
    }
}
