//! The errors of an import.

use crate::line::LineError;

const RESUME: &str = "earlier lines are imported, and repeating the command continues after them";

/// The reason that an import stopped. It is always safe to repeat the import.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The queue or the import's progress could not be read.
    #[error(transparent)]
    Cluster(#[from] dwell_client::Error),
    /// The named queue would make room by evicting messages.
    #[error(
        "queue `{0}` evicts messages when it is full, so an import could lose some; set `--overflow reject` with \
         `dwell queue update` until the import is done"
    )]
    Evicts(String),
    /// The input does not start with what was imported earlier, up to this line.
    #[error(
        "an earlier import into this queue got to line {0} of different input, so nothing was imported; to continue \
         it, leave those lines unchanged, or to import all of this input, choose a new --name"
    )]
    DifferentInput(u64),
    /// The named producer's position is not the one that this import stored.
    #[error("another process changed producer `{0}`, or the cluster was restored; repeat the command to continue")]
    Conflict(String),
    /// The line with this number is invalid.
    #[error("line {0}: {1}\n{RESUME}")]
    Invalid(u64, LineError),
    /// The cluster did not confirm the line with this number.
    #[error("line {0}: {1}\n{RESUME}")]
    Unconfirmed(u64, dwell_client::Error),
    /// An error that the user may answer by editing the input, of which each partition has stored its own part.
    #[error(
        "{0}\nother partitions may have later lines, so correct a line in place, and do not move any; to change a line's \
         ID or group, empty it and append the corrected one to the input"
    )]
    InPartition(Box<ImportError>),
    /// The input could not be read, or lines that only some partitions have could not be buffered in a temporary file.
    #[error("cannot read the input")]
    Read(#[from] std::io::Error),
}
