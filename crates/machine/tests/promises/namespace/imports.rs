//! An imported queue runs the same jobs as the exported one, at the same times and with the same expiry times.

use super::trace::{Event, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    for step in &trace.steps {
        if let Event::Transferred { original, imported } = &step.event {
            ensure!(step, original == imported, "the import runs {imported:?} instead of {original:?}");
        }
    }
    Ok(())
}
