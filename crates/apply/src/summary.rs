//! Reports what a plan has done and has not done, or what it would do.

use anyhow::Result;
use dwell_admin::Report;
use serde_json::json;

use crate::file::File;
use crate::object::Action;
use crate::plan::{Change, Outcome, Plan, Step};

/// Returns the number of steps that were refused or skipped, or whose outcome is unknown.
pub fn failures(plan: &Plan) -> usize {
    plan.steps.iter().filter(|step| !matches!(step.outcome, Outcome::Planned | Outcome::Done)).count()
}

/// Describes the first refused step, which a long list of skipped ones would bury.
pub fn first_refusal(plan: &Plan) -> Option<String> {
    plan.steps.iter().find_map(|step| match &step.outcome {
        Outcome::Refused(reason) => Some(format!("{}: {reason}", step.id)),
        _ => None,
    })
}

/// Prints a line for each object that changes or fails to, then the warnings, and then the totals.
pub fn print(file: &File, plan: &Plan, dry_run: bool, report: &dyn Report) -> Result<()> {
    let [created, updated, deleted] =
        if dry_run { ["to create", "to update", "to delete"] } else { ["created", "updated", "deleted"] };
    let mut results = Vec::new();
    for step in &plan.steps {
        let Some((result, details)) = describe(step, [created, updated, deleted]) else { continue };
        let lines: String = details.iter().flat_map(|detail| ["\n  ", detail.as_str()]).collect();
        let value = json!({ "object": step.id.to_string(), "result": result.replace(' ', "_"), "details": details });
        report.result(&format!("{}: {result}{lines}", step.id), value)?;
        results.push(result);
    }

    for warning in &plan.warnings {
        report.result(&format!("warning: {warning}"), json!({ "warning": warning }))?;
    }

    let count = |wanted: &'static str| (wanted, results.iter().filter(|result| **result == wanted).count());
    let mut totals = vec![count(created), count(updated), count(deleted)];
    totals.push(("unchanged", plan.steps.len() - results.len()));
    totals.extend(Some(("not done", failures(plan))).filter(|(_, count)| *count > 0));

    let mut value = json!({ "file": file.name, "version": file.version });
    let mut texts = Vec::new();
    for (result, count) in totals {
        value[result.replace(' ', "_")] = json!(count);
        texts.push(format!("{count} {result}"));
    }
    report.result(&format!("file {}, version {}: {}", file.name, file.version, texts.join(", ")), value)
}

/// Returns the result of a step and its details, or `None` for an object of the file that stays as it is.
fn describe(step: &Step, [created, updated, deleted]: [&'static str; 3]) -> Option<(&'static str, Vec<String>)> {
    let is_deletion = matches!(step.change, Change::Delete);
    let not_done = if is_deletion { "not deleted" } else { "not applied" };
    Some(match (&step.outcome, &step.change) {
        (Outcome::Refused(reason), _) => (not_done, vec![reason.clone()]),
        (Outcome::Skipped(reason), _) => (not_done, vec![format!("skipped, because {reason}")]),
        (Outcome::Unknown(error), _) => ("outcome unknown", vec![error.clone()]),
        (_, Change::Declare(_, Action::Keep | Action::Verify)) => return None,
        (_, Change::Declare(_, Action::Create)) => (created, Vec::new()),
        (_, Change::Declare(_, Action::Update(changes))) => (updated, changes.clone()),
        (_, Change::Delete) => (deleted, Vec::new()),
        (_, Change::Forget) => ("ignored", vec!["it has left the file, and is gone or is in another file".to_owned()]),
        (_, Change::Leave) => ("kept", vec!["it is no longer in the file; pass --prune to delete it".to_owned()]),
    })
}
