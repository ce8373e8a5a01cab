//! Validates error group IDs, and requests to list error groups.

use dwell_machine::{ErrorScan, MessageState};
use dwell_proto::v1;

use super::enums::required;
use super::{Checked, invalid, optional_name, text};

/// Validates a request to list error groups.
pub fn error_scan(request: &v1::ListErrorGroupsRequest) -> Checked<ErrorScan> {
    optional_name("queue", &request.queue)?;
    let states: Vec<MessageState> = request.states.iter().map(|it| required("states", *it)).collect::<Checked<_>>()?;
    Ok(ErrorScan::new(Some(request.queue.clone()).filter(|queue| !queue.is_empty()), &states, request.retrying))
}

pub(super) fn error_group(id: &str) -> Checked<u64> {
    text("error_group", id)?;
    match u64::from_str_radix(id, 16) {
        Ok(group) if id.len() == 16 => Ok(group),
        _ => invalid("error_group", format!("must be the 16 hexadecimal digits of a listed error group (got `{id}`)")),
    }
}
