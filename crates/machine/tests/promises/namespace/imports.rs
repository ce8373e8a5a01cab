//! An imported queue runs the same jobs as the exported one, at the same times and with the same expiry times. It
//! does not forget that a handler has received a job.

use dwell_machine::MutationOutcome::{Done, Failed, RetryCancelled, Revoked};

use super::trace::{Event, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    for step in &trace.steps {
        if let Event::Transferred { original, imported, recalls } = &step.event {
            ensure!(step, original == imported, "the import runs {imported:?} instead of {original:?}");
            let forgets = recalls.iter().any(|it| matches!(it, (Revoked | Failed | RetryCancelled, Done)));
            ensure!(step, !forgets, "the import recalls a received job as done: {recalls:?}");
        }
    }
    Ok(())
}
