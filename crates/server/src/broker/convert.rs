//! Conversions from state machine values to API values.

/// Converts a time or duration to the API's signed type, saturating at the maximum. The API uses signed values so that
/// negative input can be rejected with a clear error.
pub fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
