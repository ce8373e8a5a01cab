//! Executes the plan for a file.
//!
//! To ensure correctness:
//!
//! - An object enters the file's record before it is declared, and leaves it after it is deleted. An interrupted run
//!   therefore loses track of nothing, and the next one continues it.
//! - The version is recorded before the state is read, and the server checks it before each change and after the last.
//!   A run that a higher version overtakes makes at most one more change, and then fails.
//! - The record outlives the file's last object, because its version is what stops an old instance from restoring it.
//! - Runs of the same version have the same content, and every request is idempotent, so they need no lock.

use std::time::SystemTime;

use anyhow::{Context as _, Result, ensure};
use dwell_admin::{Report, plural};
use dwell_client::{Client, Error, ErrorReason};
use dwell_proto::v1;
use serde_json::json;

use crate::file::File;
use crate::id::ObjectId;
use crate::object::{Action, Object, is_rejection};
use crate::plan::{Change, Outcome, Plan, Step};
use crate::state::NamespaceState;
use crate::summary;

/// The options of [`apply`].
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Whether to report the changes without making them.
    pub dry_run: bool,
    /// Whether to delete the objects that the file declared earlier and no longer has.
    pub prune: bool,
    /// Whether to delete the record of a file without objects once it is pruned. Any version can then be applied again.
    pub retire: bool,
}

/// Applies a file to the client's namespace, and reports each change. Does nothing if a higher version has been applied.
///
/// # Errors
/// Fails unless every change was made, or in a dry run, seems possible.
pub async fn apply(client: &Client, file: &File, options: Options, report: &dyn Report) -> Result<()> {
    ensure!(!options.retire || file.objects.is_empty(), "file {} cannot be retired while it has objects", file.name);

    let run = Run { client, file };
    let mut plan = run.plan(options.prune).await?;
    if !options.dry_run && plan.as_ref().is_some_and(|plan| !plan.has_refused_declaration()) {
        run.declare_file(false).await.context("nothing was changed")?;
        // An older run may have changed the namespace until now.
        plan = run.plan(options.prune).await?;
    }

    let File { name, version, .. } = file;
    let Some(mut plan) = plan else {
        let text = format!("file {name}, version {version}: ignored, because a higher version has been applied");
        return report.result(&text, json!({ "file": name, "version": version, "superseded": true }));
    };

    let mut ended = Ok(());
    if plan.has_refused_declaration() {
        plan.skip_rest("another object cannot be declared");
    } else {
        plan.skip_unsafe_deletions();
        if !options.dry_run {
            ended = run.execute(&mut plan, options.retire).await;
        }
    }

    // A closed output must not hide a failure.
    let printed = summary::print(file, &plan, options.dry_run, report);
    let remedy = match ended.as_ref().err().and_then(Error::reason) {
        Some(ErrorReason::ConcurrentChange) => "apply its newest version again",
        _ => "apply it again to continue",
    };
    ended.with_context(|| format!("file {name} may be partly applied; {remedy}"))?;

    let failures = summary::failures(&plan);
    let verb = if options.dry_run { "cannot be made" } else { "not made" };
    let cause = summary::first_refusal(&plan).unwrap_or_else(|| "see above".to_owned());
    ensure!(failures == 0, "{} of file {name} {verb}; {cause}", plural(failures, "change"));
    printed
}

struct Run<'a> {
    client: &'a Client,
    file: &'a File,
}

impl Run<'_> {
    async fn plan(&self, prune: bool) -> Result<Option<Plan>> {
        let record = self.client.find_file(&self.file.name).await?;
        let state = NamespaceState::read_all(self.client).await?;
        Plan::new(self.file, state, record.as_ref(), prune, SystemTime::now())
    }

    /// Performs the planned steps, and notes their outcomes. Fails if an error would also affect the remaining ones.
    async fn execute(&self, plan: &mut Plan, retire: bool) -> Result<(), Error> {
        for index in 0..plan.steps.len() {
            let step = &mut plan.steps[index];
            if step.outcome != Outcome::Planned {
                continue;
            }
            let Err(error) = self.perform(step, &mut plan.warnings).await else { continue };

            let is_done = step.outcome == Outcome::Done;
            if !is_done {
                step.outcome = outcome_of(&error);
            }
            if is_done || !is_rejection(&error) {
                plan.skip_rest("an error has stopped the run");
                return Err(error);
            }
            plan.skip_unsafe_deletions();
        }

        plan.warnings.extend(self.warnings_of_new_queues(&plan.steps).await?);
        self.declare_file(retire).await
    }

    /// Returns the problems that remain now that the routes for dead letters have been declared too.
    async fn warnings_of_new_queues(&self, steps: &[Step]) -> Result<Vec<String>, Error> {
        let mut warnings = Vec::new();
        for step in steps.iter().filter(|step| step.outcome == Outcome::Done) {
            if let Change::Declare(Object::Queue(name, _), Action::Create) = &step.change {
                let problems = self.client.find_queue(name).await?.map(|queue| queue.warnings).unwrap_or_default();
                warnings.extend(problems.into_iter().map(|problem| format!("{}: {problem}", step.id)));
            }
        }
        Ok(warnings)
    }

    async fn perform(&self, step: &mut Step, warnings: &mut Vec<String>) -> Result<(), Error> {
        let id = &step.id;
        match &step.change {
            Change::Declare(_, Action::Keep) if step.is_recorded => {}
            Change::Declare(object, action) => {
                self.record(id, false).await?;
                let declared = object.declare(self.client, action, self.file.version).await;
                // The file must not be able to prune an object that it has never declared.
                if !step.is_recorded && declared.as_ref().is_err_and(is_rejection) {
                    self.record(id, true).await?;
                }
                warnings.extend(declared?.into_iter().map(|warning| format!("{id}: {warning}")));
            }
            Change::Delete => {
                // Recording the object again checks the version, and whether another file has declared it meanwhile.
                if self.record(id, false).await? {
                    step.change = Change::Forget;
                } else {
                    id.delete(self.client).await?;
                }
                step.outcome = Outcome::Done;
                self.record(id, true).await?;
            }
            Change::Forget => {
                self.record(id, true).await?;
            }
            Change::Leave => {}
        }
        step.outcome = Outcome::Done;
        Ok(())
    }

    async fn declare_file(&self, delete_if_empty: bool) -> Result<(), Error> {
        let File { name, version, digest, .. } = self.file;
        let request =
            v1::DeclareFileRequest { file: name.clone(), version: *version, digest: digest.clone(), delete_if_empty };
        self.client.declare_file(request).await
    }

    /// Adds an object to the file's record, or removes it. Returns whether another file has it.
    async fn record(&self, id: &ObjectId, remove: bool) -> Result<bool, Error> {
        if id.is_standard() {
            return Ok(true);
        }
        let File { name, version, .. } = self.file;
        let object = Some(id.to_proto());
        let request = v1::RecordFileObjectRequest { file: name.clone(), version: *version, object, remove };
        self.client.record_file_object(request).await
    }
}

fn outcome_of(error: &Error) -> Outcome {
    let had_no_effect = is_rejection(error) || error.reason() == Some(ErrorReason::ConcurrentChange);
    if had_no_effect { Outcome::Refused(error.to_string()) } else { Outcome::Unknown(error.to_string()) }
}
