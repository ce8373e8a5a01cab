//! Validates enum fields, which protobuf transmits as numbers.

use dwell_proto::enums::ApiEnum;

use super::{Checked, invalid};
use crate::broker::convert::MachineEnum;

/// Checks that `number` is a value of the API's enum `E`, which may be the unspecified one.
pub(super) fn known<E: ApiEnum>(field: &str, number: i32) -> Checked<E> {
    E::try_from(number).or_else(|_| invalid(field, problem::<E>(number)))
}

/// Converts a field that must be specified.
pub(super) fn required<M: MachineEnum>(field: &str, number: i32) -> Checked<M> {
    M::from_api(known(field, number)?).map_or_else(|| invalid(field, problem::<M::Api>(number)), Ok)
}

/// Converts a field that selects `default` if it is unspecified.
pub(super) fn specified_or<M: MachineEnum>(field: &str, number: i32, default: M) -> Checked<M> {
    Ok(M::from_api(known(field, number)?).unwrap_or(default))
}

fn problem<E: ApiEnum>(number: i32) -> String {
    format!("must be one of {} (got {number})", E::public_names())
}
