//! Exports and imports a queue's messages as JSON Lines.
//!
//! The modules, lowest layer first:
//!
//! - `line`: the format of one message.
//! - `spool`, `export`: sorting a queue's messages, and reading them from the cluster.
//! - `import_error`, `input`, `import`: reading lines, and publishing each of them once.

mod line;
mod spool;
mod export;
mod import_error;
mod input;
mod import;

pub use export::{ExportError, export_messages};
pub use import::{Imported, import_messages};
pub use import_error::ImportError;
pub use line::LineError;
pub use spool::Exported;
