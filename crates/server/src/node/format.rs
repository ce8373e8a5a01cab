//! The newest data format that this process supports.

use dwell_machine::{COMMAND_FORMAT, NEXT_FORMAT};

/// The environment variable with which a test makes the program behave like the next release.
const VARIABLE: &str = "DWELL_TEST_NEXT_FORMAT";

/// The test format was requested from a production build.
#[derive(Debug, thiserror::Error)]
#[error("`{VARIABLE}` is only for tests, and requires a build with debug assertions; unset it")]
pub struct TestFormatError;

/// Returns the newest format that a node, a restore or a salvage supports.
///
/// # Errors
/// A production build refuses the test format, because no release could open the data of a cluster that has adopted it.
pub fn newest_format() -> Result<u32, TestFormatError> {
    match std::env::var_os(VARIABLE) {
        None => Ok(COMMAND_FORMAT),
        Some(_) if cfg!(debug_assertions) => Ok(NEXT_FORMAT),
        Some(_) => Err(TestFormatError),
    }
}
