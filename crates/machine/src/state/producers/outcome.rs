//! Converts replies to and from their stored form. Replies are stored so that a retry gets the same result.

use crate::calendar::CalendarError;
use crate::command::Unpushable;
use crate::limits::{COPIED_BYTES_MAX, COPIES_MAX, ROUTING_COST_MAX, TARGETS_MAX, WIDE_COPIES_MAX};
use crate::record::{
    CopyRecord, MutatedMessageRecord, MutatedRecord, OutcomeRecord, RefusalKind, RefusalRecord, ResultRecord,
};
use crate::refusal::Refusal;
use crate::reply::{OriginalState, PublishResult, Reply, RoutedCopy};

/// Converts a reply to its stored form.
pub(crate) fn to_record(reply: &Reply) -> OutcomeRecord {
    match reply {
        Reply::Published { results, due_times_ms, .. } => {
            OutcomeRecord { due_times_ms: due_times_ms.clone(), ..results_record(results) }
        }
        Reply::Mutated { outcomes, held, due_at_ms, has_more, .. } => {
            let messages = outcomes
                .iter()
                .map(|(sequence, outcome)| MutatedMessageRecord { sequence: *sequence, outcome: (*outcome).into() });
            let mutated = MutatedRecord {
                messages: messages.collect(),
                has_more: *has_more,
                held: held.clone(),
                due_at_ms: *due_at_ms,
            };
            OutcomeRecord { mutated: Some(mutated), ..OutcomeRecord::default() }
        }
        Reply::Refused(Refusal::QueueNotFound { queue }) => {
            OutcomeRecord { queue_not_found: Some(queue.clone()), ..OutcomeRecord::default() }
        }
        Reply::Refused(refusal) => OutcomeRecord { refusal: Some(refusal_record(refusal)), ..OutcomeRecord::default() },
        // Commands from idempotent producers never return any other kind of reply.
        _ => OutcomeRecord::default(),
    }
}

fn results_record(results: &[PublishResult]) -> OutcomeRecord {
    let mut sequences = Vec::with_capacity(results.len());
    for result in results {
        let PublishResult::Stored { sequence } = result else {
            return OutcomeRecord { results: results.iter().map(result_record).collect(), ..OutcomeRecord::default() };
        };
        sequences.push(*sequence);
    }
    OutcomeRecord { sequences, ..OutcomeRecord::default() }
}

fn result_record(result: &PublishResult) -> ResultRecord {
    match result {
        PublishResult::Stored { sequence } => ResultRecord { sequence: *sequence, ..ResultRecord::default() },
        PublishResult::Routed(copies) => {
            let copies = copies.iter().map(|copy| CopyRecord {
                queue: copy.queue.clone(),
                sequence: copy.sequence,
                duplicate: copy.first.is_some(),
                conflict: copy.conflict,
            });
            ResultRecord { copies: copies.collect(), ..ResultRecord::default() }
        }
        PublishResult::Unroutable => ResultRecord::default(),
        PublishResult::Rejected { queue } => {
            ResultRecord { rejected_by: Some(queue.clone()), ..ResultRecord::default() }
        }
    }
}

fn refusal_record(refusal: &Refusal) -> RefusalRecord {
    let (kind, name, routing_key, number) = match refusal {
        Refusal::ExchangeNotFound { exchange } => (RefusalKind::ExchangeNotFound, exchange.clone(), "", 0),
        Refusal::ExchangeIsInternal { exchange } => (RefusalKind::ExchangeIsInternal, exchange.clone(), "", 0),
        Refusal::Unroutable { exchange, routing_key } => {
            (RefusalKind::Unroutable, exchange.clone(), routing_key.as_str(), 0)
        }
        Refusal::RecallDenied { queue } => (RefusalKind::RecallDenied, queue.clone(), "", 0),
        Refusal::QueueFull { queue } => (RefusalKind::QueueFull, queue.clone(), "", 0),
        Refusal::LeaseLost { queue, sequence } => (RefusalKind::LeaseLost, queue.clone(), "", *sequence),
        Refusal::TooManyCopies { copies, .. } => (RefusalKind::TooManyCopies, String::new(), "", *copies as u64),
        Refusal::TooManyHeldWithId { queue } => (RefusalKind::TooManyHeldWithId, queue.clone(), "", 0),
        Refusal::InDelayQueue { queue } => (RefusalKind::InDelayQueue, queue.clone(), "", 0),
        Refusal::HoldingQueueTarget { queue } => (RefusalKind::HoldingQueueTarget, queue.clone(), "", 0),
        Refusal::NoRoomToRetry { queue } => (RefusalKind::NoRoomToRetry, queue.clone(), "", 0),
        Refusal::HandlesTooLarge { bytes, .. } => (RefusalKind::HandlesTooLarge, String::new(), "", *bytes),
        Refusal::TooMuchCopying { bytes, .. } => (RefusalKind::TooMuchCopying, String::new(), "", *bytes as u64),
        Refusal::TooMuchRouting { .. } => (RefusalKind::TooMuchRouting, String::new(), "", 0),
        Refusal::NothingToDo => (RefusalKind::NothingToDo, String::new(), "", 0),
        Refusal::Unpushable { queue, problem } => {
            let (kind, header, bytes) = match problem {
                Unpushable::PathTooLong(bytes) => (RefusalKind::PushPathTooLong, "", *bytes as u64),
                Unpushable::PathMalformed => (RefusalKind::PushPathMalformed, "", 0),
                Unpushable::PathEscapes => (RefusalKind::PushPathEscapes, "", 0),
                Unpushable::SecondQuery => (RefusalKind::PushSecondQuery, "", 0),
                Unpushable::HeaderNotListed(header) => (RefusalKind::PushHeaderNotListed, header.as_str(), 0),
                Unpushable::HeaderReserved(header) => (RefusalKind::PushHeaderReserved, header.as_str(), 0),
                Unpushable::HeaderValue(header) => (RefusalKind::PushHeaderValue, header.as_str(), 0),
            };
            (kind, queue.clone(), header, bytes)
        }
        Refusal::CalendarNotFound { calendar } => (RefusalKind::CalendarNotFound, calendar.clone(), "", 0),
        Refusal::NoDueTime { calendar, problem } => match problem {
            CalendarError::TimeZone { name } => (RefusalKind::UnknownTimeZone, calendar.clone(), name.as_str(), 0),
            CalendarError::OvernightDays => (RefusalKind::OvernightDays, calendar.clone(), "", 0),
            CalendarError::TooFar => (RefusalKind::DueTooFar, calendar.clone(), "", 0),
        },
        Refusal::ExpiresBeforeDue { calendar, due_at_ms } => {
            (RefusalKind::ExpiresBeforeDue, calendar.clone(), "", *due_at_ms)
        }
        // The only other error that a publish, recall, reschedule or expire request can return is `TooManyTargets`.
        _ => (RefusalKind::TooManyTargets, String::new(), "", 0),
    };
    RefusalRecord { kind: kind.into(), name, routing_key: routing_key.to_owned(), number }
}

/// Rebuilds a reply from its stored form, to answer a retried command.
pub(crate) fn to_reply(row: OutcomeRecord) -> Reply {
    if let Some(queue) = row.queue_not_found {
        return Reply::Refused(Refusal::QueueNotFound { queue });
    }
    if let Some(refusal) = row.refusal {
        return Reply::Refused(to_refusal(refusal));
    }
    if let Some(MutatedRecord { messages, has_more, held, due_at_ms }) = row.mutated {
        let outcomes = messages.into_iter().map(|message| (message.sequence, message.outcome())).collect();
        return Reply::Mutated { outcomes, held, due_at_ms, has_more, duplicate: true };
    }
    let results = if row.results.is_empty() {
        row.sequences.into_iter().map(|sequence| PublishResult::Stored { sequence }).collect()
    } else {
        row.results.into_iter().map(to_result).collect()
    };
    Reply::Published { results, due_times_ms: row.due_times_ms, duplicate: true }
}

fn to_result(row: ResultRecord) -> PublishResult {
    if row.sequence != 0 {
        return PublishResult::Stored { sequence: row.sequence };
    }
    if let Some(queue) = row.rejected_by {
        return PublishResult::Rejected { queue };
    }
    if row.copies.is_empty() {
        return PublishResult::Unroutable;
    }
    let copies = row.copies.into_iter().map(|copy| RoutedCopy {
        queue: copy.queue,
        sequence: copy.sequence,
        // `Gone` is a placeholder. The command handler replaces it with the original message's current state.
        first: copy.duplicate.then_some(OriginalState::Gone),
        conflict: copy.conflict,
    });
    PublishResult::Routed(copies.collect())
}

fn to_refusal(row: RefusalRecord) -> Refusal {
    let queue = row.name.clone();
    let unpushable = |problem| Refusal::Unpushable { queue, problem };
    match row.kind() {
        RefusalKind::PushPathTooLong => {
            unpushable(Unpushable::PathTooLong(usize::try_from(row.number).unwrap_or(usize::MAX)))
        }
        RefusalKind::PushPathMalformed => unpushable(Unpushable::PathMalformed),
        RefusalKind::PushPathEscapes => unpushable(Unpushable::PathEscapes),
        RefusalKind::PushSecondQuery => unpushable(Unpushable::SecondQuery),
        RefusalKind::PushHeaderNotListed => unpushable(Unpushable::HeaderNotListed(row.routing_key)),
        RefusalKind::PushHeaderReserved => unpushable(Unpushable::HeaderReserved(row.routing_key)),
        RefusalKind::PushHeaderValue => unpushable(Unpushable::HeaderValue(row.routing_key)),
        RefusalKind::ExchangeNotFound => Refusal::ExchangeNotFound { exchange: row.name },
        RefusalKind::ExchangeIsInternal => Refusal::ExchangeIsInternal { exchange: row.name },
        RefusalKind::Unroutable => Refusal::Unroutable { exchange: row.name, routing_key: row.routing_key },
        RefusalKind::TooManyTargets => Refusal::TooManyTargets { limit: TARGETS_MAX },
        RefusalKind::TooManyCopies => {
            let copies = usize::try_from(row.number).unwrap_or(usize::MAX);
            Refusal::TooManyCopies { copies, limit: if copies > COPIES_MAX { COPIES_MAX } else { WIDE_COPIES_MAX } }
        }
        RefusalKind::TooManyHeldWithId => Refusal::TooManyHeldWithId { queue: row.name },
        RefusalKind::InDelayQueue => Refusal::InDelayQueue { queue: row.name },
        RefusalKind::HoldingQueueTarget => Refusal::HoldingQueueTarget { queue: row.name },
        RefusalKind::NoRoomToRetry => Refusal::NoRoomToRetry { queue: row.name },
        RefusalKind::HandlesTooLarge => Refusal::HandlesTooLarge { bytes: row.number, limit: COPIED_BYTES_MAX },
        RefusalKind::TooMuchCopying => {
            let bytes = usize::try_from(row.number).unwrap_or(usize::MAX);
            Refusal::TooMuchCopying { bytes, limit: COPIED_BYTES_MAX }
        }
        RefusalKind::TooMuchRouting => Refusal::TooMuchRouting { limit: ROUTING_COST_MAX },
        RefusalKind::CalendarNotFound => Refusal::CalendarNotFound { calendar: row.name },
        RefusalKind::UnknownTimeZone => {
            Refusal::NoDueTime { calendar: row.name, problem: CalendarError::TimeZone { name: row.routing_key } }
        }
        RefusalKind::OvernightDays => Refusal::NoDueTime { calendar: row.name, problem: CalendarError::OvernightDays },
        RefusalKind::DueTooFar => Refusal::NoDueTime { calendar: row.name, problem: CalendarError::TooFar },
        RefusalKind::ExpiresBeforeDue => Refusal::ExpiresBeforeDue { calendar: row.name, due_at_ms: row.number },
        RefusalKind::NothingToDo => Refusal::NothingToDo,
        RefusalKind::RecallDenied => Refusal::RecallDenied { queue: row.name },
        RefusalKind::QueueFull => Refusal::QueueFull { queue: row.name },
        RefusalKind::LeaseLost => Refusal::LeaseLost { queue: row.name, sequence: row.number },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_of_a_message_that_cannot_be_pushed_gets_the_same_refusal() {
        for problem in [
            Unpushable::PathTooLong(5000),
            Unpushable::PathMalformed,
            Unpushable::PathEscapes,
            Unpushable::SecondQuery,
            Unpushable::HeaderNotListed("tenant".into()),
            Unpushable::HeaderReserved("host".into()),
            Unpushable::HeaderValue("tenant".into()),
        ] {
            let reply = Reply::Refused(Refusal::Unpushable { queue: "hooks".into(), problem });
            assert_eq!(to_reply(to_record(&reply)), reply);
        }
    }
}
