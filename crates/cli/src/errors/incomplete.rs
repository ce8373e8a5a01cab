//! The result of a command that could read only part of the data, for example from an incomplete replica.

use dwell_client::IncompleteReads;

/// The reason why the output may lack data. It has its own exit status, so that a script can keep a partial export
/// without mistaking it for a whole one.
#[derive(Debug, thiserror::Error)]
#[error("data may be missing, because {0}")]
pub struct Incomplete(pub String);

impl Incomplete {
    pub const EXIT_STATUS: u8 = 4;

    /// Fails if any read was incomplete. Otherwise, returns the command's own `result`.
    pub fn check(reads: &IncompleteReads, result: anyhow::Result<()>) -> anyhow::Result<()> {
        let Some(reason) = reads.reason() else { return result };
        let incomplete = Incomplete(reason.to_owned());
        Err(match result {
            Ok(()) => incomplete.into(),
            // An error such as "not found" may only be a consequence.
            Err(error) => error.context(incomplete),
        })
    }
}
