//! A row of the outbox, and the operation that it requests.

use std::time::Duration;

use dwell_client::{ConflictAction, NewTime, PublishMessage, SequencedRequest, Target};
use dwell_proto::enums::ApiEnum as _;
use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;

use crate::error::Error;

/// A row's operation.
#[derive(Debug, Default)]
pub(crate) enum Action {
    #[default]
    Publish,
    Recall,
    Reschedule,
}

/// The clock on which a row's delay starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DelayStart {
    /// PostgreSQL's clock, at the insert.
    Insert,
    /// Dwell's clock, when the row is relayed. A manual clock has not moved since the insert, but PostgreSQL's has.
    Relay,
}

/// A row's due time.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Due {
    /// The end of a delay on PostgreSQL's clock, in milliseconds since the Unix epoch.
    AfterDelay(i64),
    /// A delay that starts when the row is relayed, in milliseconds.
    In(i64),
    /// A time, in milliseconds since the Unix epoch.
    At(i64),
}

impl Due {
    fn visible(self, clock_offset_ms: i64) -> Visible {
        match self {
            Due::AfterDelay(at_ms) => Visible::DueAtMs(at_ms + clock_offset_ms),
            Due::In(delay_ms) => Visible::DelayMs(delay_ms),
            Due::At(at_ms) => Visible::DueAtMs(at_ms),
        }
    }
}

/// A row of the outbox, which the constraint `outbox_valid` has checked. Null text is empty, except in the destination.
#[derive(Debug, Default)]
pub(crate) struct Row {
    pub id: i64,
    pub action: Action,
    pub queue: Option<String>,
    pub exchange: Option<String>,
    pub routing_key: String,
    pub message: v1::Message,
    pub due: Option<Due>,
    pub calendar: Option<v1::CalendarTiming>,
    pub group: String,
    pub dedupe_id: String,
    pub is_unique: bool,
    pub on_conflict: Option<ConflictAction>,
    pub max_wait_ms: Option<i64>,
    pub ttl_ms: Option<i64>,
    pub expires_at_ms: Option<i64>,
    /// Whether the previous attempt lacked a permission or a destination.
    pub was_refused: bool,
}

impl Row {
    /// Decodes a result of `sql/read.sql`.
    pub fn decode(columns: &tokio_postgres::Row, delay_start: DelayStart) -> Result<Row, Error> {
        let text = |name: &str| columns.try_get::<_, Option<String>>(name).map(Option::unwrap_or_default);
        let time = |name: &str| columns.try_get::<_, Option<f64>>(name).map(|time| time.map(|ms| ms.ceil() as i64));
        let id = columns.try_get("id")?;

        // Dwell starts a maximum wait when it receives the message, and needs a delay that starts with it.
        let max_wait_ms = time("max_wait")?;
        let delay = if delay_start == DelayStart::Relay || max_wait_ms.is_some() {
            time("delay")?.map(|delay_ms| Due::In(delay_ms.max(0)))
        } else {
            time("delayed_until")?.map(Due::AfterDelay)
        };
        let due = delay.or(time("due_at")?.map(Due::At));

        let calendar = match columns.try_get::<_, Option<String>>("calendar")? {
            Some(name) => Some(v1::CalendarTiming {
                name,
                time_zone: text("time_zone")?,
                working_time_ms: time("working_time")?.unwrap_or_default(),
                working_days: columns.try_get::<_, Option<i32>>("working_days")?.unwrap_or_default().unsigned_abs(),
            }),
            None => None,
        };
        let action = match columns.try_get::<_, &str>("action")? {
            "publish" => Action::Publish,
            "recall" => Action::Recall,
            "reschedule" if due.is_some() || calendar.is_some() => Action::Reschedule,
            _ => return Err(Error::Unchecked(id)),
        };
        let headers = columns.try_get::<_, Option<Vec<&str>>>("headers")?.unwrap_or_default();
        Ok(Row {
            id,
            action,
            queue: columns.try_get("queue")?,
            exchange: columns.try_get("exchange")?,
            routing_key: text("routing_key")?,
            message: v1::Message {
                message_id: text("message_id")?,
                body: columns.try_get::<_, Option<Vec<u8>>>("body")?.unwrap_or_default().into(),
                headers: headers.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())).collect(),
                content_type: text("content_type")?,
                correlation_id: text("correlation_id")?,
                reply_to: text("reply_to")?,
                priority: columns.try_get::<_, Option<i32>>("priority")?.unwrap_or_default().unsigned_abs(),
                ..Default::default()
            },
            due,
            calendar,
            group: text("group_key")?,
            dedupe_id: text("dedupe_id")?,
            on_conflict: columns.try_get::<_, Option<&str>>("on_conflict")?.and_then(ConflictAction::from_public_name),
            is_unique: columns.try_get("is_unique")?,
            max_wait_ms,
            ttl_ms: time("ttl")?,
            expires_at_ms: time("expires_at")?,
            was_refused: columns.try_get("was_refused")?,
        })
    }

    pub fn is_mutation(&self) -> bool {
        matches!(self.action, Action::Recall | Action::Reschedule)
    }

    /// Returns the name whose key determines the row's partition, if it has one.
    pub fn key_name(&self) -> Option<&str> {
        let id = self.message.message_id.as_str();
        let names = if self.is_mutation() { [id, "", ""] } else { [&self.group, id, &self.dedupe_id] };
        names.into_iter().find(|name| !name.is_empty())
    }

    /// Returns the destination as the column `waits_for` names it. Later rows for it wait too, by `outbox_mark_blocked`.
    pub fn destination(&self) -> String {
        let queue = self.queue.as_deref().unwrap_or_default();
        match &self.exchange {
            _ if self.is_mutation() => recall_destination(queue),
            Some(exchange) => format!("exchange {exchange}"),
            None => format!("queue {queue}"),
        }
    }

    /// Returns the value of `waits_for` after the row was refused a permission.
    pub fn denied_destination(&self) -> String {
        // A replacement also needs the recall permission, whose lack must not hold up plain publishes.
        let replaces = !self.is_mutation() && self.on_conflict.is_some_and(|action| action != ConflictAction::Keep);
        if replaces { format!("replace in {}", self.destination()) } else { self.destination() }
    }

    /// Returns whether this publish may store a message that `mutation` selects. An exchange can reach any queue.
    pub fn may_match(&self, mutation: &Row) -> bool {
        self.message.message_id == mutation.message.message_id && (self.queue.is_none() || self.queue == mutation.queue)
    }

    /// Describes the byte limit that the message would exceed even in an empty queue, which has this many `partitions`
    /// or 1.
    pub fn exceeded_limit(&self, settings: &v1::QueueSettings, partitions: usize) -> Option<String> {
        let body = self.message.body.len();
        let headers: usize = self.message.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        let limits =
            [("bytes_max", settings.bytes_max, body + headers), ("ready_bytes_max", settings.ready_bytes_max, body)];
        let mut shares = limits.into_iter().map(|(name, limit, size)| (name, limit / partitions as u64, size));
        let (name, share, size) = shares.find(|&(_, share, size)| (1..size as u64).contains(&share))?;
        let scope = if partitions > 1 { " in each partition" } else { "" };
        Some(format!("the message has {size} bytes, but the queue's `{name}` is {share}{scope}"))
    }

    /// Returns the message of a publish.
    pub fn to_message(&self, clock_offset_ms: i64) -> PublishMessage {
        let visible = self.due.map(|due| due.visible(clock_offset_ms));
        let timing =
            v1::Timing { visible, ttl_ms: self.ttl_ms, expires_at_ms: self.expires_at_ms, ..Default::default() };
        let max_wait_ms = self.max_wait_ms.unwrap_or_default();

        PublishMessage::from(v1::PublishMessage {
            exchange: self.exchange.clone().unwrap_or_default(),
            routing_key: self.queue.as_ref().unwrap_or(&self.routing_key).clone(),
            message: Some(self.message.clone()),
            timing: Some(timing),
            calendar: self.calendar.clone().map(Box::new),
            group: self.group.clone(),
            dedupe_id: self.dedupe_id.clone(),
            unique: self.is_unique,
            on_conflict: self.on_conflict.map(|action| v1::OnConflict { action: action.into(), max_wait_ms }),
            ..Default::default()
        })
    }

    /// Returns the request of a recall or reschedule.
    pub fn to_mutation(&self, clock_offset_ms: i64) -> SequencedRequest {
        let target = Target::message_id(self.queue.clone().unwrap_or_default(), &self.message.message_id);
        match self.action {
            Action::Reschedule => SequencedRequest::Reschedule(target, self.new_time(clock_offset_ms)),
            _ => SequencedRequest::Recall(target),
        }
    }

    fn new_time(&self, clock_offset_ms: i64) -> NewTime {
        let time = match self.due.map(|due| due.visible(clock_offset_ms)) {
            Some(Visible::DueAtMs(at_ms)) => NewTime::due_at_ms(at_ms),
            Some(Visible::DelayMs(delay_ms)) => NewTime::delay(Duration::from_millis(delay_ms.unsigned_abs())),
            None => NewTime::now(),
        };
        match &self.calendar {
            Some(calendar) => time.calendar(calendar.clone()),
            None => time,
        }
    }
}

/// Returns the destination of recalls and reschedules in a queue. They make room, so they never wait with its publishes.
pub(crate) fn recall_destination(queue: &str) -> String {
    format!("recall {queue}")
}
