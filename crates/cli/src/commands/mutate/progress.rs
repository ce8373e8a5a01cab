//! Progress output for bulk mutations.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use dwell_client::{BulkMutation, MutationProgress};
use futures::StreamExt as _;
use serde_json::Value;

use super::due_time::DueTime;
use super::remedy::Invocation;
use super::verb::Verb;
use crate::errors::received::Received;
use crate::output::{self, OutputFormat, json_fields};

/// The time between two lines of progress in text output.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Prints the progress of a bulk operation and returns the final totals.
pub async fn report(
    format: OutputFormat,
    mut steps: BulkMutation,
    verb: Verb,
    dry_run: bool,
    due: Option<DueTime>,
) -> anyhow::Result<MutationProgress> {
    let mut last = MutationProgress::default();
    let mut printed = Instant::now();
    let mut unprinted = None::<String>;
    while let Some(progress) = steps.next().await {
        if let (Err(_), Some(text)) = (&progress, unprinted.take()) {
            output::line(text)?;
        }
        last = match progress {
            Err(error) if last.mutated > 0 => {
                let changed = output::plural(last.mutated, "message");
                return Err(anyhow::Error::from(error).context(format!("incomplete, with {changed} {}", verb.done())));
            }
            progress => progress?,
        };
        let mut text = if dry_run { counted_text(&last, verb) } else { progress_text(&last, verb) };
        let mut value = progress_json(&last, dry_run);
        let due = if last.due_at_ms == 0 { due } else { Some(DueTime::exact(last.due_at_ms)) };
        if let Some(due) = due.filter(|_| last.done && last.mutated > 0) {
            due.add_to(&mut text, &mut value);
        }
        if last.done || format == OutputFormat::Json || printed.elapsed() >= REPORT_INTERVAL {
            output::print(format, text, value)?;
            printed = Instant::now();
        } else {
            unprinted = Some(text);
        }
    }
    if steps.was_retried() && !dry_run {
        output::notice(format, "warning: the request was retried, so the counts omit what an earlier attempt changed");
    }
    Ok(last)
}

/// Fails if a finished operation skipped messages, or did not reach some of the selected queues or messages.
pub fn check_complete(progress: &MutationProgress, invocation: &Invocation) -> anyhow::Result<()> {
    let MutationProgress { skipped, queues_denied, not_found, .. } = *progress;
    if skipped > 0 {
        let messages = output::plural(skipped, if skipped == progress.leased { "leased message" } else { "message" });
        let advice = invocation.for_holding_queues(&progress.holding_queues);
        bail!("{messages} could not be {}{advice}", invocation.verb.done());
    }
    ensure!(
        queues_denied == 0,
        "skipped {} from which you may not recall, or that this filter needs you to browse",
        output::plural(queues_denied, "queue")
    );
    ensure!(!progress.may_be_incomplete, "messages that moved or were replaced may have been missed; run `dwell list`");
    ensure!(not_found == 0, "{} could not be found; run `dwell get` to see why", output::plural(not_found, "message"));
    Ok(())
}

/// Returns the changed messages that a handler has or may have received.
pub fn received(progress: &MutationProgress) -> Received {
    Received {
        revoked: progress.revoked,
        retries_cancelled: progress.retries_cancelled,
        failed: progress.failed_removed,
    }
}

/// Returns `true` if the operation has ended, and has reached every selected message.
fn is_complete(progress: &MutationProgress) -> bool {
    progress.done && progress.skipped + progress.queues_denied + progress.not_found == 0 && !progress.may_be_incomplete
}

fn progress_text(progress: &MutationProgress, verb: Verb) -> String {
    let end = match (progress.done, is_complete(progress)) {
        (false, _) => " ...",
        (true, true) => "; done",
        (true, false) => "; incomplete",
    };
    let examined = output::plural(progress.examined, "message");
    format!("{examined} checked, {} {}{}{end}", progress.mutated, verb.done(), details(progress, verb))
}

fn counted_text(progress: &MutationProgress, verb: Verb) -> String {
    let end = if progress.done { "; nothing was changed" } else { " ..." };
    let examined = output::plural(progress.examined, "message");
    let would_be = progress.matched.saturating_sub(progress.skipped);
    format!("{examined} checked, {would_be} would be {}{}{end}", verb.done(), details(progress, verb))
}

/// Describes the changed messages that a handler had received, and then the other messages by reason.
fn details(progress: &MutationProgress, verb: Verb) -> String {
    let leased = if verb.can_revoke() { "skipped (leased; use --revoke to include)" } else { "skipped (leased)" };
    let held = format!("skipped (held by a delayed exchange in {})", progress.holding_queues.join(", "));
    let superseded = match verb {
        Verb::Reschedule => "superseded (a newer message has the same ID)",
        _ => "skipped (another message with the same ID takes its place)",
    };
    let reasons = [
        (progress.unchanged, "already had that due time"),
        (progress.leased, leased),
        (progress.held, &held),
        (progress.failed, "skipped (failed; use `dwell retry` or `dwell recall`)"),
        (progress.expired, "skipped (deadline has passed)"),
        (progress.queue_missing, "skipped (original queue no longer exists; use `dwell move`)"),
        (progress.queue_full, "skipped (destination queue is full; repeat when it has room)"),
        (progress.superseded, superseded),
        (progress.not_found, "not found"),
        (progress.queues_denied, "of the queues skipped (no recall permission)"),
    ];
    let received = received(progress).counts();
    let mut text = if received.is_empty() { received } else { format!(" ({received})") };
    let counted = reasons.into_iter().filter(|(messages, _)| *messages > 0);
    text.extend(counted.map(|(messages, reason)| format!(", {messages} {reason}")));
    text
}

fn progress_json(progress: &MutationProgress, dry_run: bool) -> Value {
    json_fields! {
        progress => examined, matched, mutated, revoked, retries_cancelled, failed_removed, unchanged, skipped, leased,
            held, holding_queues, failed, expired, queue_missing, queue_full, superseded, not_found, queues_denied,
            may_be_incomplete, done;
        "complete": is_complete(progress),
        "dry_run": dry_run,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn finished() -> MutationProgress {
        MutationProgress { examined: 10, done: true, ..Default::default() }
    }

    #[test]
    fn a_dry_run_reports_what_would_change() {
        let counted = MutationProgress { leased: 1, queue_full: 1, skipped: 2, matched: 5, ..finished() };
        let text = counted_text(&counted, Verb::Retry);
        assert!(text.starts_with("10 messages checked, 3 would be retried, 1 skipped (leased), 1 skipped"), "{text}");
        assert!(text.ends_with("; nothing was changed"), "{text}");
        let value = progress_json(&counted, true);
        assert_eq!((&value["dry_run"], &value["matched"], &value["mutated"]), (&json!(true), &json!(5), &json!(0)));
    }

    #[test]
    fn progress_reports_completion() {
        let progress = MutationProgress { mutated: 3, revoked: 1, failed_removed: 1, ..finished() };
        assert_eq!(
            progress_text(&progress, Verb::Recall),
            "10 messages checked, 3 recalled (1 revoked, 1 failed); done"
        );
        assert_eq!(progress_json(&progress, false)["complete"], true);
        assert!(progress_text(&MutationProgress { done: false, ..progress }, Verb::Recall).ends_with("..."));
    }

    #[test]
    fn a_partial_result_is_never_done() {
        let invocation =
            Invocation { verb: Verb::Move, namespace: "default".into(), selectors: Vec::new(), options: Vec::new() };
        let skipped = || MutationProgress { skipped: 1, ..finished() };
        for (progress, reason) in [
            (MutationProgress { leased: 1, ..skipped() }, "leased"),
            (MutationProgress { held: 1, holding_queues: vec!["x@delayed".into()], ..skipped() }, "x@delayed"),
            (MutationProgress { failed: 1, ..skipped() }, "dwell retry"),
            (MutationProgress { expired: 1, ..skipped() }, "deadline"),
            (MutationProgress { queue_missing: 1, ..skipped() }, "dwell move"),
            (MutationProgress { queue_full: 1, ..skipped() }, "full"),
            (MutationProgress { superseded: 1, ..skipped() }, "another message"),
            (MutationProgress { not_found: 1, ..finished() }, "not found"),
            (MutationProgress { queues_denied: 1, ..finished() }, "permission"),
            (MutationProgress { may_be_incomplete: true, ..finished() }, ""),
        ] {
            let text = progress_text(&progress, Verb::Move);
            assert!(text.contains(reason) && text.ends_with("; incomplete"), "{text}");
            assert!(check_complete(&progress, &invocation).is_err(), "{text}");
        }
    }
}
