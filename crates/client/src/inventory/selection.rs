//! Which messages to revise, and how.

use std::time::{Duration, SystemTime};

use dwell_proto::v1;
use dwell_proto::v1::new_time::Visible;
use dwell_proto::v1::target::By;

use crate::error::Error;
use crate::message::{milliseconds, since_epoch_ms};
use crate::scope::Scope;

/// Certain messages of a queue.
#[derive(Debug, Clone, PartialEq)]
pub struct Target {
    target: v1::Target,
    /// Of the handle that it was made of; empty otherwise.
    namespace: String,
}

impl Target {
    /// The message that this handle names. A client of another namespace refuses it.
    pub fn handle(handle: &v1::Handle) -> Target {
        Target { namespace: handle.namespace.clone(), ..Target::sequences(handle.queue.clone(), [handle.sequence]) }
    }

    /// The messages of a queue whose handles have these sequences. 1 to 1000.
    pub fn sequences(queue: impl Into<String>, sequences: impl IntoIterator<Item = u64>) -> Target {
        let sequences = v1::Sequences { sequences: sequences.into_iter().collect() };
        Target::new(queue.into(), By::Sequences(sequences))
    }

    /// All messages of a queue with this [`PublishMessage::message_id`](crate::PublishMessage::message_id); at most
    /// 1000 at a time.
    pub fn message_id(queue: impl Into<String>, message_id: impl Into<String>) -> Target {
        Target::new(queue.into(), By::MessageId(message_id.into()))
    }

    fn new(queue: String, by: By) -> Target {
        Target { target: v1::Target { queue, by: Some(by), revoke: false, after: 0 }, namespace: String::new() }
    }

    /// Leased messages too: their leases are cut, and their consumers' acknowledgements answer that they are lost.
    pub fn revoke(mut self) -> Target {
        self.target.revoke = true;
        self
    }

    /// By message id: only messages with greater sequences than this. To go on after an answer that says
    /// [`has_more`](super::Revision::has_more), the sequence of its last message.
    pub fn after(mut self, sequence: u64) -> Target {
        self.target.after = sequence;
        self
    }

    pub(super) fn into_proto(self, scope: &Scope) -> Result<v1::Target, Error> {
        scope.check_handle(&self.namespace)?;
        Ok(self.target)
    }
}

/// Conditions on messages, which must all hold. Without one, every message is meant.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Filter(v1::Filter);

impl Filter {
    /// No condition yet.
    pub fn new() -> Filter {
        Filter::default()
    }

    /// Those in this state, or another one that is named so.
    pub fn state(mut self, state: v1::MessageState) -> Filter {
        self.0.states.push(state.into());
        self
    }

    /// Those with this header, with exactly this value.
    pub fn header(mut self, key: impl Into<String>, value: impl Into<String>) -> Filter {
        self.0.headers.insert(key.into(), value.into());
        self
    }

    /// Those due, or become ready, at this time or later, in milliseconds since the Unix epoch.
    pub fn due_from_ms(mut self, at_ms: i64) -> Filter {
        self.0.due_from_ms = Some(at_ms);
        self
    }

    /// Those due, or become ready, before this time, in milliseconds since the Unix epoch.
    pub fn due_before_ms(mut self, at_ms: i64) -> Filter {
        self.0.due_before_ms = Some(at_ms);
        self
    }

    /// Those of this priority or a higher one.
    pub fn priority_min(mut self, priority: u8) -> Filter {
        self.0.priority_min = priority.into();
        self
    }

    /// Those of this priority or a lower one.
    pub fn priority_max(mut self, priority: u8) -> Filter {
        self.0.priority_max = Some(priority.into());
        self
    }

    pub(super) fn into_proto(self) -> v1::Filter {
        self.0
    }
}

/// The messages of a queue that match: those that a filter chooses, or all of them.
///
/// The server refuses with [`Error::InvalidArgument`](crate::Error::InvalidArgument) a selection that has no condition and
/// is not of all, so that a condition that was forgotten does not mean every message; and one of all with conditions.
#[derive(Debug, Clone, PartialEq)]
pub struct Selection {
    queue: String,
    filter: Filter,
    revoke: bool,
    all: bool,
    count_only: bool,
}

impl Selection {
    /// Every message of a queue. Takes no conditions.
    pub fn all(queue: impl Into<String>) -> Selection {
        Selection { all: true, ..Selection::matching(queue, Filter::new()) }
    }

    /// The messages of a queue that a filter chooses. The filter must have a condition.
    pub fn matching(queue: impl Into<String>, filter: Filter) -> Selection {
        Selection { queue: queue.into(), filter, revoke: false, all: false, count_only: false }
    }

    /// Leased messages too: their leases are cut.
    pub fn revoke(mut self) -> Selection {
        self.revoke = true;
        self
    }

    /// A dry run: messages that match are counted, in [`ReviseProgress::matched`](crate::ReviseProgress::matched), and
    /// left as they are. A server too old for that refuses the call.
    pub fn count_only(mut self) -> Selection {
        self.count_only = true;
        self
    }

    /// What to revise, and what only to count: one of them is there.
    pub(super) fn into_proto(self) -> (Option<v1::Selection>, Option<v1::Selection>) {
        let filter = Some(self.filter.into_proto());
        let selection = v1::Selection { queue: self.queue, filter, revoke: self.revoke, all: self.all };
        if self.count_only { (None, Some(selection)) } else { (Some(selection), None) }
    }
}

/// Another due time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct NewTime(Visible);

impl NewTime {
    /// Ready this long after the change is committed. At most ten years, in whole milliseconds.
    pub fn after(delay: Duration) -> NewTime {
        NewTime(Visible::DelayMs(milliseconds(delay)))
    }

    /// Ready at this time; at once if it has passed. Within ten years of now.
    pub fn at(at: SystemTime) -> NewTime {
        NewTime::at_ms(since_epoch_ms(at))
    }

    /// The same in milliseconds since the Unix epoch.
    pub fn at_ms(at_ms: i64) -> NewTime {
        NewTime(Visible::DeliverAtMs(at_ms))
    }

    pub(super) fn into_proto(self) -> v1::NewTime {
        v1::NewTime { visible: Some(self.0) }
    }
}
