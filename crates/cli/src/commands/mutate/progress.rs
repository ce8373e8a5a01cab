//! Progress output for bulk mutations.

use std::time::{Duration, Instant};

use anyhow::ensure;
use dwell_client::{BulkMutation, MutationProgress};
use futures::StreamExt as _;
use serde_json::Value;

use super::due_time::DueTime;
use crate::output::{self, OutputFormat, json_fields};

/// The value of `done` for `dwell redrive`.
pub const REDRIVEN: &str = "redriven";

/// The time between two lines of progress in text output.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Prints the progress of a bulk operation and returns the final totals.
pub async fn report(
    format: OutputFormat,
    mut steps: BulkMutation,
    done: &'static str,
    dry_run: bool,
    due: Option<DueTime>,
) -> anyhow::Result<MutationProgress> {
    let mut last = MutationProgress::default();
    let (mut printed, mut unprinted) = (Instant::now(), None::<String>);
    while let Some(progress) = steps.next().await {
        if let (Err(_), Some(text)) = (&progress, unprinted.take()) {
            output::line(text)?;
        }
        last = progress?;
        let mut text = if dry_run { counted_text(&last, done) } else { progress_text(&last, done) };
        let mut value = progress_json(&last, dry_run);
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

/// Fails if a finished operation did not reach some of the selected queues or messages.
pub fn check_complete(progress: &MutationProgress) -> anyhow::Result<()> {
    let MutationProgress { queues_denied, not_found, .. } = *progress;
    ensure!(queues_denied == 0, "skipped {} from which you may not recall", output::plural(queues_denied, "queue"));
    ensure!(!progress.may_be_incomplete, "messages that moved between queues may have been missed; run `dwell search`");
    ensure!(not_found == 0, "{} could not be found; run `dwell get` to see why", output::plural(not_found, "message"));
    Ok(())
}

fn progress_text(progress: &MutationProgress, done: &str) -> String {
    let (examined, leased) = (output::plural(progress.examined, "message"), leased_text(progress, done));
    let (unchanged, not_redriven) = (unchanged_text(progress), not_redriven_text(progress));
    let end = if progress.done { "; done" } else { " ..." };
    let revoked = match progress.revoked {
        0 => String::new(),
        leases => format!(" ({} revoked)", output::plural(leases, "lease")),
    };
    format!("{examined} checked, {} {done}{revoked}{unchanged}{leased}{not_redriven}{end}", progress.mutated)
}

fn counted_text(progress: &MutationProgress, done: &str) -> String {
    let (examined, leased) = (output::plural(progress.examined, "message"), leased_text(progress, done));
    let not_redriven = progress.leased + progress.without_origin + progress.queue_missing + progress.superseded;
    let would_be = progress.matched.saturating_sub(not_redriven);
    let (unchanged, not_redriven) = (unchanged_text(progress), not_redriven_text(progress));
    let end = if progress.done { "; nothing was changed" } else { " ..." };
    format!("{examined} checked, {would_be} would be {done}{unchanged}{leased}{not_redriven}{end}")
}

/// Describes how many messages already had the requested due time. The count is not final until the operation finishes.
fn unchanged_text(progress: &MutationProgress) -> String {
    match progress.unchanged {
        0 => String::new(),
        unchanged => format!(", {unchanged} already had that due time"),
    }
}

/// Describes how many messages were skipped because they are leased. Suggests `--revoke`, except for `dwell redrive`,
/// which does not have that flag.
fn leased_text(progress: &MutationProgress, done: &str) -> String {
    match progress.leased {
        0 => String::new(),
        leased if done == REDRIVEN => format!(", {leased} skipped (leased)"),
        leased => format!(", {leased} skipped (leased; use --revoke to include)"),
    }
}

/// Describes the messages that were skipped or dropped, grouped by reason.
fn not_redriven_text(progress: &MutationProgress) -> String {
    let reasons = [
        (progress.without_origin, "skipped (no original queue; use --to-queue)"),
        (progress.queue_missing, "skipped (original queue no longer exists; use --to-queue)"),
        (progress.queue_full, "skipped (destination queue is full)"),
        (progress.superseded, "superseded (dropped in favor of a newer message with the same ID)"),
        (progress.not_found, "not found"),
        (progress.queues_denied, "of the queues skipped (no recall permission)"),
    ];
    let counted = reasons.into_iter().filter(|(messages, _)| *messages > 0);
    counted.map(|(messages, reason)| format!(", {messages} {reason}")).collect()
}

fn progress_json(progress: &MutationProgress, dry_run: bool) -> Value {
    json_fields! {
        progress => examined, matched, mutated, revoked, leased, unchanged, without_origin, queue_missing, queue_full,
            superseded, not_found, queues_denied, may_be_incomplete, done;
        "dry_run": dry_run,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_dry_run_reports_what_would_change() {
        let counted = MutationProgress { examined: 10, leased: 2, matched: 5, done: true, ..Default::default() };
        let text = counted_text(&counted, "recalled");
        assert!(text.starts_with("10 messages checked, 3 would be recalled, 2 skipped"), "{text}");
        assert!(text.ends_with("; nothing was changed"), "{text}");
        let value = progress_json(&counted, true);
        assert_eq!((&value["dry_run"], &value["matched"], &value["mutated"]), (&json!(true), &json!(5), &json!(0)));
    }

    #[test]
    fn progress_reports_completion() {
        let progress = MutationProgress { examined: 4000, mutated: 10, leased: 2, matched: 12, ..Default::default() };
        let text = progress_text(&progress, "recalled");
        assert!(text.starts_with("4000 messages checked, 10 recalled, 2 skipped"), "{text}");
        assert!(text.ends_with("..."));
        assert!(progress_text(&MutationProgress { done: true, ..progress }, "expired").ends_with("done"));
        assert_eq!(progress_json(&progress, false)["mutated"], 10);
    }

    #[test]
    fn superseded_messages_are_not_counted_as_redriven() {
        let progress = MutationProgress { matched: 1, superseded: 1, ..Default::default() };
        assert!(progress_text(&progress, REDRIVEN).contains("0 redriven, 1 superseded"));
        assert!(counted_text(&progress, REDRIVEN).contains("0 would be redriven, 1 superseded"));
    }

    #[test]
    fn redrive_explains_skipped_messages() {
        let progress = MutationProgress {
            examined: 9,
            mutated: 3,
            leased: 1,
            without_origin: 2,
            queue_full: 3,
            matched: 9,
            done: true,
            ..Default::default()
        };
        let text = progress_text(&progress, REDRIVEN);
        assert!(text.contains("3 redriven, 1 skipped (leased), 2 skipped (no original queue"), "{text}");
        assert!(text.ends_with("3 skipped (destination queue is full); done"), "{text}");
        assert!(counted_text(&progress, REDRIVEN).contains("6 would be redriven"));
    }
}
