//! The steps that apply a file, including those that prune it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use anyhow::{Result, ensure};
use dwell_admin::plural;
use dwell_proto::v1;
use dwell_proto::v1::file_object::Id;
use dwell_server::precheck;

use crate::file::File;
use crate::id::ObjectId;
use crate::object::{Action, Object};
use crate::planner::Planner;
use crate::references::References;
use crate::state::{NamespaceState, holding_queue};

/// The effect of a step on its object.
#[derive(Debug)]
pub enum Change {
    Declare(Object, Action),
    /// Deletes an object that has left the file.
    Delete,
    /// Removes an object from the file's record only, because it is gone or another file declares it.
    Forget,
    /// Leaves an object that has left the file for a later run with `--prune`.
    Leave,
}

/// How far a step has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Planned,
    Done,
    /// The step is impossible, for this reason.
    Refused(String),
    /// The step was not tried, for this reason.
    Skipped(&'static str),
    /// The step ended with this error, and may have taken effect.
    Unknown(String),
}

#[derive(Debug)]
pub struct Step {
    pub id: ObjectId,
    pub change: Change,
    pub outcome: Outcome,
    /// Whether the file's record had the object when the plan was made.
    pub is_recorded: bool,
}

impl Step {
    /// Returns whether the step leaves its object as it is.
    pub fn is_unchanged(&self) -> bool {
        matches!(self.change, Change::Declare(_, Action::Keep | Action::Verify) | Change::Forget | Change::Leave)
    }
}

#[derive(Debug)]
pub struct Plan {
    /// The declarations, followed by the steps for the objects that have left the file.
    pub steps: Vec<Step>,
    pub warnings: Vec<String>,
}

impl Plan {
    /// Plans a file against the namespace and the file's record. Returns `None` if a higher version has been applied.
    ///
    /// # Errors
    /// Fails if another file has been applied with the same name and version, or if `prune` would be incomplete.
    pub fn new(
        file: &File,
        state: NamespaceState,
        record: Option<&v1::File>,
        prune: bool,
        now: SystemTime,
    ) -> Result<Option<Plan>> {
        let File { name, version, .. } = file;
        if let Some(record) = record {
            if record.version > *version {
                return Ok(None);
            }
            ensure!(
                record.version < *version || record.digest == file.digest,
                "version {version} of file {name} has been applied with a different content; raise its `version`"
            );
            ensure!(
                !prune || record.hidden_objects == 0,
                "file {name} has declared {} on which you have no permission; prune it as another user",
                plural(record.hidden_objects, "object")
            );
        }

        let mut leftovers = recorded_objects(record);
        let now_ms = u64::try_from(now.duration_since(SystemTime::UNIX_EPOCH)?.as_millis())?;
        let mut planner = Planner::with_updates(state, *version, now_ms);
        let mut steps: Vec<Step> = file.objects.iter().map(|object| declaration(&mut planner, object)).collect();
        for step in &mut steps {
            step.is_recorded = leftovers.remove(&step.id.key()).is_some();
        }

        steps.extend(removals(&planner.state, leftovers, prune));
        refuse_deleting_used(&planner.state, &mut steps);
        Ok(Some(Plan { steps, warnings: planner.warnings }))
    }

    /// Returns whether an object of the file cannot be declared.
    pub fn has_refused_declaration(&self) -> bool {
        let is_refused = |step: &&Step| matches!(step.outcome, Outcome::Refused(_));
        self.steps.iter().filter(is_refused).any(|step| matches!(step.change, Change::Declare(..)))
    }

    /// Skips every change that is still planned.
    pub fn skip_rest(&mut self, reason: &'static str) {
        self.skip(reason, |_| true);
    }

    /// Skips the planned deletions that a refused step makes unsafe.
    pub fn skip_unsafe_deletions(&mut self) {
        // The refused object may be the replacement for one that has left the file.
        if self.has_refused_declaration() {
            self.skip("another object is not declared", |step| matches!(step.change, Change::Delete));
        }

        // A queue that stays needs its routes, its policy, its calendar and its dead-letter queue. Nothing needs a
        // schedule.
        if self.steps.iter().any(|step| matches!(step.outcome, Outcome::Refused(_))) {
            self.skip("an object that is not deleted may need it", |step| {
                matches!(step.change, Change::Delete) && !matches!(step.id.0, Id::Schedule(_))
            });
        }
    }

    fn skip(&mut self, reason: &'static str, is_affected: impl Fn(&Step) -> bool) {
        for step in &mut self.steps {
            if step.outcome == Outcome::Planned && !step.is_unchanged() && is_affected(step) {
                step.outcome = Outcome::Skipped(reason);
            }
        }
    }
}

/// An object in the file's record.
struct Recorded {
    id: ObjectId,
    is_shared: bool,
}

/// Returns the objects of a record by [`ObjectId::key`].
fn recorded_objects(record: Option<&v1::File>) -> BTreeMap<Vec<u8>, Recorded> {
    let convert = |recorded: &v1::RecordedObject| {
        let id = ObjectId(recorded.object.clone()?.id?);
        Some((id.key(), Recorded { id, is_shared: recorded.shared }))
    };
    record.into_iter().flat_map(|record| &record.objects).filter_map(convert).collect()
}

fn declaration(planner: &mut Planner, object: &Object) -> Step {
    let object = object.clone();
    let id = object.id();
    let decision = planner.decide(&object).and_then(|action| {
        precheck::file_object(&id.to_proto())?;
        Ok(action)
    });
    let (action, outcome) = match decision {
        Ok(action) => (action, Outcome::Planned),
        Err(reason) => (Action::Create, Outcome::Refused(reason.to_string())),
    };
    Step { id, change: Change::Declare(object, action), outcome, is_recorded: false }
}

/// Plans the objects that have left the file. `state` includes the objects that the file creates.
fn removals(state: &NamespaceState, leftovers: BTreeMap<Vec<u8>, Recorded>, prune: bool) -> Vec<Step> {
    let to_step = |Recorded { id, is_shared }: Recorded| {
        let change = if is_shared || !state.contains(&id) {
            Change::Forget
        } else if prune {
            Change::Delete
        } else {
            Change::Leave
        };
        Step { id, change, outcome: Outcome::Planned, is_recorded: true }
    };
    let mut steps: Vec<Step> = leftovers.into_values().map(to_step).collect();
    steps.sort_by_key(|step| deletion_rank(&step.id));

    // Deleting a queue or an exchange also deletes its bindings, which may be somebody else's.
    let is_deleted = |step: &Step| matches!(step.change, Change::Delete);
    let deleted: BTreeSet<Vec<u8>> = steps.iter().filter(|step| is_deleted(step)).map(|step| step.id.key()).collect();
    let mut bound: BTreeMap<Vec<u8>, ObjectId> = BTreeMap::new();
    for binding in state.bindings() {
        let id = ObjectId::of_binding(binding);
        if !deleted.contains(&id.key()) {
            bound.extend(ObjectId::ends_of(binding).map(|end| (end.key(), id.clone())));
        }
    }

    for step in steps.iter_mut().filter(|step| is_deleted(step)) {
        let binding = bound.get(&step.id.key()).map(|binding| format!("the {binding} is not pruned; remove it first"));
        if let Some(reason) = messages_in(state, &step.id).or(binding) {
            step.outcome = Outcome::Refused(reason);
        }
    }
    steps
}

/// Refuses to delete an object that another one still names after the run.
fn refuse_deleting_used(state: &NamespaceState, steps: &mut [Step]) {
    let mut references = References::of(state);
    for step in steps.iter().filter(|step| step.outcome == Outcome::Planned) {
        match &step.change {
            Change::Declare(object, Action::Create | Action::Update(_)) => references.declare(object),
            Change::Delete => references.delete(&step.id),
            Change::Declare(_, Action::Keep | Action::Verify) | Change::Forget | Change::Leave => {}
        }
    }

    for step in steps.iter_mut().filter(|step| matches!(step.change, Change::Delete)) {
        if let Some(user) = references.user_of(&step.id).filter(|_| step.outcome == Outcome::Planned) {
            step.outcome = Outcome::Refused(format!("{user} still uses it; change or delete that first"));
        }
    }
}

/// Returns the position of an object's kind in the order of deletion.
///
/// Schedules come first, so that they fill no queue. Queues come before bindings, because the server can tell only by
/// its bindings that a delayed exchange holds messages for a queue.
fn deletion_rank(id: &ObjectId) -> u8 {
    match id.0 {
        Id::Schedule(_) => 0,
        Id::Queue(_) => 1,
        Id::Binding(_) => 2,
        Id::Exchange(_) => 3,
        Id::Policy(_) | Id::OperatorPolicy(_) => 4,
        Id::Calendar(_) => 5,
    }
}

/// Describes the messages in a queue or a delayed exchange, if it has any. This only predicts the check that the
/// server makes as part of the deletion.
fn messages_in(state: &NamespaceState, id: &ObjectId) -> Option<String> {
    let queue = match &id.0 {
        Id::Queue(name) => name.clone(),
        Id::Exchange(name) => holding_queue(name),
        _ => return None,
    };
    let counts = state.queues.get(&queue)?.counts?;
    let messages = counts.scheduled + counts.ready + counts.leased + counts.retained + counts.failed;
    (messages > 0).then(|| {
        format!("it holds {}; wait until queue {queue} is empty, or recall its messages", plural(messages, "message"))
    })
}
