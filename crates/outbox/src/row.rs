//! A row of the outbox, and the operation that it requests.

use dwell_api::delay_headers::{self, Unsatisfied};
use dwell_client::{ConflictAction, NewTime, PublishMessage, SequencedRequest, Target};
use dwell_proto::enums::ApiEnum as _;
use dwell_proto::v1;

/// A time far beyond any that Dwell accepts. It replaces larger and infinite values, so that sums cannot overflow.
const TIME_MS_MAX: f64 = 1e14;

/// A row's operation.
#[derive(Debug, Default)]
pub(crate) enum Action {
    #[default]
    Publish,
    Recall,
    Reschedule(Due),
    Invalid(Invalid),
}

/// A due time, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Due {
    /// The end of a delay, on PostgreSQL's clock.
    AfterDelay(i64),
    At(i64),
}

impl Due {
    fn cluster_time_ms(self, clock_offset_ms: i64) -> i64 {
        match self {
            Due::AfterDelay(at_ms) => at_ms + clock_offset_ms,
            Due::At(at_ms) => at_ms,
        }
    }
}

/// The reason why a row forms no request. Dwell validates everything else.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Invalid {
    #[error("the row must be at most 32 MiB")]
    TooLarge,
    #[error("`action` must be publish, recall or reschedule")]
    Action,
    #[error("a publish needs either `queue`, or a nonempty `exchange` with an optional `routing_key`")]
    Destination,
    #[error("a recall or reschedule needs `queue` and `message_id`")]
    Target,
    #[error("`delay` and `due_at` cannot both be set")]
    TwoTimes,
    #[error("a reschedule needs `delay` or `due_at`")]
    NoTime,
    #[error("`headers` must be a JSON object")]
    Headers,
    #[error(
        "the header `{name}` (got {value:?}) asks for a longer wait than the {delay_ms} ms from the row's `created_at` \
         to its due time; set a `delay` that is long enough, or remove the header"
    )]
    DelayHeader { name: String, value: String, delay_ms: i64 },
    #[error("`priority` must be 0 to 255 (got {0})")]
    Priority(i32),
    #[error("`on_conflict` must be keep, replace, replace_body or replace_due_time")]
    OnConflict,
}

/// A row of the outbox. Null text is empty, except in the destination.
#[derive(Debug, Default)]
pub(crate) struct Row {
    pub id: i64,
    pub action: Action,
    pub queue: Option<String>,
    pub exchange: Option<String>,
    pub routing_key: String,
    pub message: v1::Message,
    pub due: Option<Due>,
    /// The time from the row's creation to `due`.
    pub delay_ms: i64,
    pub group: String,
    pub dedupe_id: String,
    pub on_conflict: Option<ConflictAction>,
    pub ttl_ms: Option<i64>,
}

impl Row {
    /// Decodes a result of `sql/read.sql`.
    pub fn decode(columns: &tokio_postgres::Row) -> Result<Row, tokio_postgres::Error> {
        let text = |index: usize| columns.try_get::<_, Option<String>>(index).map(Option::unwrap_or_default);
        let time = |index: usize| columns.try_get::<_, Option<f64>>(index).map(|time| time.map(round_up));
        let (delayed_until, due_at) = (time(4)?.map(Due::AfterDelay), time(5)?.map(Due::At));
        let has_invalid_headers = columns.try_get::<_, Option<bool>>(9)? == Some(true);
        let headers = columns.try_get::<_, Option<Vec<&str>>>(10)?.unwrap_or_default();
        let priority = columns.try_get::<_, Option<i32>>(12)?.unwrap_or_default();
        let on_conflict = columns.try_get::<_, Option<&str>>(15)?.map(ConflictAction::from_public_name);
        let mut row = Row {
            id: columns.try_get(0)?,
            action: Action::Publish,
            queue: columns.try_get(2)?,
            exchange: columns.try_get(6)?,
            routing_key: text(7)?,
            message: v1::Message {
                message_id: text(3)?,
                body: columns.try_get::<_, Option<Vec<u8>>>(8)?.unwrap_or_default().into(),
                headers: headers.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())).collect(),
                content_type: text(11)?,
                priority: priority.unsigned_abs(),
                ..Default::default()
            },
            due: delayed_until.or(due_at),
            delay_ms: columns.try_get::<_, Option<f64>>(17)?.map_or(0, round_up),
            group: text(13)?,
            dedupe_id: text(14)?,
            on_conflict: on_conflict.flatten(),
            ttl_ms: time(16)?,
        };
        row.action = match columns.try_get::<_, Option<&str>>(1)? {
            None => Action::Invalid(Invalid::TooLarge),
            _ if delayed_until.is_some() && due_at.is_some() => Action::Invalid(Invalid::TwoTimes),
            _ if has_invalid_headers => Action::Invalid(Invalid::Headers),
            _ if u8::try_from(priority).is_err() => Action::Invalid(Invalid::Priority(priority)),
            _ if on_conflict == Some(None) => Action::Invalid(Invalid::OnConflict),
            Some(name) => row.parse_action(name).unwrap_or_else(Action::Invalid),
        };
        Ok(row)
    }

    fn parse_action(&self, name: &str) -> Result<Action, Invalid> {
        match name {
            "publish" => match (&self.queue, self.exchange.as_deref(), self.routing_key.as_str()) {
                // The default exchange would make all queues one destination, which waits or is forbidden as a whole.
                (_, Some(""), _) => Err(Invalid::Destination),
                (Some(_), None, "") | (None, Some(_), _) => self.check_delay_headers().map(|()| Action::Publish),
                _ => Err(Invalid::Destination),
            },
            "recall" | "reschedule" if self.queue.is_none() || self.message.message_id.is_empty() => {
                Err(Invalid::Target)
            }
            "recall" => Ok(Action::Recall),
            "reschedule" => self.due.map(Action::Reschedule).ok_or(Invalid::NoTime),
            _ => Err(Invalid::Action),
        }
    }

    /// Compares the wait with the delay headers. Dwell cannot, because it receives only the due time.
    fn check_delay_headers(&self) -> Result<(), Invalid> {
        let Some(Due::AfterDelay(end_ms) | Due::At(end_ms)) = self.due else { return Ok(()) };
        let delay_ms = self.delay_ms.max(0);
        let start_ms = u64::try_from(end_ms - self.delay_ms).unwrap_or(0);
        match delay_headers::unsatisfied(&self.message, Some(v1::timing::Visible::DelayMs(delay_ms)), start_ms) {
            Some(Unsatisfied { name, value, .. }) => {
                Err(Invalid::DelayHeader { name: name.to_owned(), value: format!("{value:.64}"), delay_ms })
            }
            None => Ok(()),
        }
    }

    pub fn is_publish(&self) -> bool {
        matches!(self.action, Action::Publish)
    }

    pub fn is_mutation(&self) -> bool {
        matches!(self.action, Action::Recall | Action::Reschedule(_))
    }

    /// Returns the destination as the column `waits_for` names it.
    pub fn destination(&self) -> String {
        // The name may not have been validated, and must fit into an index.
        match &self.exchange {
            Some(exchange) => format!("exchange {exchange:.255}"),
            None => format!("queue {:.255}", self.queue.as_deref().unwrap_or_default()),
        }
    }

    /// Returns whether this publish may store a message that `mutation` selects. An exchange can reach any queue.
    pub fn may_match(&self, mutation: &Row) -> bool {
        self.message.message_id == mutation.message.message_id && (self.queue.is_none() || self.queue == mutation.queue)
    }

    /// Describes the byte limit that the message would exceed even in an empty queue.
    pub fn exceeded_limit(&self, settings: &v1::QueueSettings) -> Option<String> {
        let body = self.message.body.len();
        let headers: usize = self.message.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        let limits =
            [("bytes_max", settings.bytes_max, body + headers), ("ready_bytes_max", settings.ready_bytes_max, body)];
        let (name, limit, size) = limits.into_iter().find(|&(_, limit, size)| (1..size as u64).contains(&limit))?;
        Some(format!("the message has {size} bytes, but the queue's `{name}` is {limit}"))
    }

    /// Returns the message of a publish.
    pub fn to_message(&self, clock_offset_ms: i64) -> PublishMessage {
        let visible = self.due.map(|due| v1::timing::Visible::DueAtMs(due.cluster_time_ms(clock_offset_ms)));
        PublishMessage::from(v1::PublishMessage {
            exchange: self.exchange.clone().unwrap_or_default(),
            routing_key: self.queue.as_ref().unwrap_or(&self.routing_key).clone(),
            message: Some(self.message.clone()),
            timing: Some(v1::Timing { visible, ttl_ms: self.ttl_ms, ..Default::default() }),
            group: self.group.clone(),
            dedupe_id: self.dedupe_id.clone(),
            on_conflict: self.on_conflict.map(|action| v1::OnConflict { action: action.into(), max_wait_ms: 0 }),
            ..Default::default()
        })
    }

    /// Returns the request of a recall or reschedule.
    pub fn to_mutation(&self, clock_offset_ms: i64) -> SequencedRequest {
        let target = Target::message_id(self.queue.clone().unwrap_or_default(), &self.message.message_id);
        match self.action {
            Action::Reschedule(due) => {
                SequencedRequest::Reschedule(target, NewTime::due_at_ms(due.cluster_time_ms(clock_offset_ms)))
            }
            _ => SequencedRequest::Recall(target),
        }
    }
}

fn round_up(time_ms: f64) -> i64 {
    time_ms.clamp(-TIME_MS_MAX, TIME_MS_MAX).ceil() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_of_a_row_must_satisfy_its_delay_headers() {
        const CREATED_AT_MS: i64 = 1_800_000_000_000;
        for (name, value) in [("x-delay", 500), ("X-Delay", 500), ("x-dwell-due-at", CREATED_AT_MS + 500)] {
            for kind in [Due::AfterDelay, Due::At] {
                let action = |delay_ms| {
                    let headers = [(name.to_owned(), value.to_string())].into();
                    let message = v1::Message { headers, ..Default::default() };
                    let due = Some(kind(CREATED_AT_MS + delay_ms));
                    Row { queue: Some("q".into()), message, due, delay_ms, ..Row::default() }.parse_action("publish")
                };
                for delay_ms in [-1, 0, 499] {
                    assert!(matches!(action(delay_ms), Err(Invalid::DelayHeader { .. })), "{name}: {delay_ms}");
                }
                assert!(matches!(action(500), Ok(Action::Publish)), "{name}");
            }
        }
    }
}
