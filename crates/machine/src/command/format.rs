//! Formats: the version of the stored and replicated data, and the feature gate for rolling upgrades.
//!
//! A node must not skip a committed command, so it stops if it cannot interpret one. A leader therefore proposes a
//! command only when every member supports the command's [format](Command::format). Applying the first command in a
//! newer format *adopts* that format. A node that does not support the format can then no longer open the data.
//!
//! A released format is frozen: its commands keep their encoding and their effect. Before 1.0, any change raises
//! [`COMMAND_FORMAT`], and is reached by backup and restore. No rule of the state machine depends on the format.

use super::cluster::Identify;
use super::kind::Command;

/// The format in which every cluster starts. File headers and peer requests carry this number even after a rolling
/// upgrade, so raising it makes nodes refuse all existing data directories and peers.
pub const COMMAND_FORMAT: u32 = 29;

/// The format of 0.3.0. A backup in this format can be [converted](crate::convert), but nothing else can be read.
pub const CONVERTIBLE_FORMAT: u32 = 28;

/// A format that differs from [`COMMAND_FORMAT`] only in its number. Tests enable it to exercise rolling upgrades.
pub const NEXT_FORMAT: u32 = COMMAND_FORMAT + 1;

/// The error returned when data is intact but has a format that this node does not support. Unlike corrupt data, such
/// data must never be modified or replaced automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the data has format {found}, but this version of Dwell supports format {supported}; {}", self.remedy())]
pub struct UnsupportedFormat {
    /// The format of the data.
    pub found: u32,
    /// The newest format that this node supports.
    pub supported: u32,
}

impl UnsupportedFormat {
    /// Fails unless `found` is in the range from [`COMMAND_FORMAT`] to `supported`.
    pub fn check(found: u32, supported: u32) -> Result<(), UnsupportedFormat> {
        if (COMMAND_FORMAT..=supported).contains(&found) { Ok(()) } else { Err(UnsupportedFormat { found, supported }) }
    }

    fn remedy(&self) -> &'static str {
        if self.found > self.supported {
            "use the newer version that wrote the data"
        } else if self.found == CONVERTIBLE_FORMAT {
            "it is from Dwell 0.3.0, and only a backup of that version can be converted, into a new cluster: run `dwell \
             backup create` with 0.3.0 unless you have one, and then `dwell backup restore --backup ID` with this version, \
             into empty data directories; see docs/operations/upgrades.md"
        } else {
            "older data cannot be converted, so use the version that wrote it, or create a new cluster"
        }
    }
}

impl Command {
    /// Returns a command that upgrades the state machine to the given format.
    pub fn adopt_format(format: u32) -> Command {
        Command::Identify(Identify { format, ..Identify::default() })
    }

    /// Returns the format that a node must support to apply this command.
    pub fn format(&self) -> u32 {
        match self.unpinned() {
            Command::Identify(identify) if identify.format != 0 => identify.format,
            _ => COMMAND_FORMAT,
        }
    }
}
