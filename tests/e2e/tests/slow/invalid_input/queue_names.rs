//! Queue names shared by all checks.

/// A queue with three ready messages and one scheduled message. It is the target of invalid requests only, so its
/// contents must never change.
pub(super) const UNTOUCHED: &str = "untouched";

pub(super) const UNKNOWN: &str = "unknown";
