//! Updates the records of the files of `dwell apply`.

use super::error::ApplyResult;
use super::step::Step;
use crate::command::{DeclareFile, RecordFileObject};
use crate::reply::Reply;
use crate::store::Store;

#[cold]
pub fn declare(step: &mut Step<'_, impl Store>, command: DeclareFile) -> ApplyResult {
    step.files.declare(step.store, step.quotas, command)?;
    Ok(Reply::Done)
}

#[cold]
pub fn record(step: &mut Step<'_, impl Store>, command: RecordFileObject) -> ApplyResult {
    step.files.record(step.store, command)?;
    Ok(Reply::Done)
}
