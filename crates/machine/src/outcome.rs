//! Replies as the rows that remember them for a producer, and back.

use crate::limits::{COPIED_BYTES_MAX, COPIES_MAX, LOOKS_MAX, TARGETS_MAX, WIDE_COPIES_MAX};
use crate::record::{
    CopyRecord, OutcomeRecord, RefusalKind, RefusalRecord, ResultRecord, RevisedMessageRecord, RevisedRecord,
};
use crate::reply::{FirstState, PublishResult, Refusal, Reply, RoutedCopy};

/// The row that remembers a reply to a numbered command.
pub(crate) fn record_of(reply: &Reply) -> OutcomeRecord {
    match reply {
        Reply::Published { results, .. } => record_of_results(results),
        Reply::Revised { outcomes, has_more, .. } => {
            let messages = outcomes
                .iter()
                .map(|(sequence, outcome)| RevisedMessageRecord { sequence: *sequence, outcome: (*outcome).into() });
            let revised = RevisedRecord { messages: messages.collect(), has_more: *has_more };
            OutcomeRecord { revised: Some(revised), ..OutcomeRecord::default() }
        }
        Reply::Refused(Refusal::QueueNotFound { queue }) => {
            OutcomeRecord { queue_not_found: Some(queue.clone()), ..OutcomeRecord::default() }
        }
        Reply::Refused(refusal) => OutcomeRecord { refusal: Some(refusal_record(refusal)), ..OutcomeRecord::default() },
        // Numbered commands are answered with nothing else.
        _ => OutcomeRecord::default(),
    }
}

fn record_of_results(results: &[PublishResult]) -> OutcomeRecord {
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
        Refusal::QueueFull { queue } => (RefusalKind::QueueFull, queue.clone(), "", 0),
        Refusal::LeaseLost { queue, sequence } => (RefusalKind::LeaseLost, queue.clone(), "", *sequence),
        Refusal::TooManyCopies { copies, .. } => (RefusalKind::TooManyCopies, String::new(), "", *copies as u64),
        Refusal::TooMuchCopying { bytes, .. } => (RefusalKind::TooMuchCopying, String::new(), "", *bytes as u64),
        Refusal::TooMuchRouting { .. } => (RefusalKind::TooMuchRouting, String::new(), "", 0),
        Refusal::NothingToDo => (RefusalKind::NothingToDo, String::new(), "", 0),
        // Publishing is refused for no other reason, nor is revising.
        _ => (RefusalKind::TooManyTargets, String::new(), "", 0),
    };
    RefusalRecord { kind: kind.into(), name, routing_key: routing_key.to_owned(), number }
}

/// The reply that a row remembers.
pub(crate) fn outcome_of(row: OutcomeRecord) -> Reply {
    if let Some(queue) = row.queue_not_found {
        return Reply::Refused(Refusal::QueueNotFound { queue });
    }
    if let Some(refusal) = row.refusal {
        return Reply::Refused(refusal_of(refusal));
    }
    if let Some(RevisedRecord { messages, has_more }) = row.revised {
        let outcomes = messages.into_iter().map(|message| (message.sequence, message.outcome())).collect();
        return Reply::Revised { outcomes, has_more, duplicate: true };
    }
    let results = if row.results.is_empty() {
        row.sequences.into_iter().map(|sequence| PublishResult::Stored { sequence }).collect()
    } else {
        row.results.into_iter().map(result_of).collect()
    };
    Reply::Published { results, duplicate: true }
}

fn result_of(row: ResultRecord) -> PublishResult {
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
        // Where it stands now is looked at by who repeats the answer.
        first: copy.duplicate.then_some(FirstState::Gone),
    });
    PublishResult::Routed(copies.collect())
}

fn refusal_of(row: RefusalRecord) -> Refusal {
    match row.kind() {
        RefusalKind::ExchangeNotFound => Refusal::ExchangeNotFound { exchange: row.name },
        RefusalKind::ExchangeIsInternal => Refusal::ExchangeIsInternal { exchange: row.name },
        RefusalKind::Unroutable => Refusal::Unroutable { exchange: row.name, routing_key: row.routing_key },
        RefusalKind::TooManyTargets => Refusal::TooManyTargets { limit: TARGETS_MAX },
        RefusalKind::TooManyCopies => {
            let copies = usize::try_from(row.number).unwrap_or(usize::MAX);
            Refusal::TooManyCopies { copies, limit: if copies > COPIES_MAX { COPIES_MAX } else { WIDE_COPIES_MAX } }
        }
        RefusalKind::TooMuchCopying => {
            let bytes = usize::try_from(row.number).unwrap_or(usize::MAX);
            Refusal::TooMuchCopying { bytes, limit: COPIED_BYTES_MAX }
        }
        RefusalKind::TooMuchRouting => Refusal::TooMuchRouting { limit: LOOKS_MAX },
        RefusalKind::NothingToDo => Refusal::NothingToDo,
        RefusalKind::QueueFull => Refusal::QueueFull { queue: row.name },
        RefusalKind::LeaseLost => Refusal::LeaseLost { queue: row.name, sequence: row.number },
    }
}
