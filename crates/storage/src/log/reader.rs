//! The thread that reads entries back from disk.
//!
//! Each log has exactly one dedicated reader thread. raft-engine caches the most recently read block in a thread-local,
//! without recording which engine the block came from. A shared thread could therefore return entries from another log
//! in the same process, or from before the log was reopened. A thread pool would also retain one block per thread.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use tokio::sync::oneshot;

use super::entry::{Adapter, LogEntry};
use super::error::LogError;
use super::shared::Shared;
use super::writer::panic_message;
use crate::corruption::is_file_corruption;

/// The maximum size of a read. The limit is needed because raft-engine adds up entry sizes in a 32-bit integer.
const READ_BYTES_MAX: usize = 1 << 30;

/// A request for a range of a group's entries, all of which are expected to be on disk.
pub(super) struct ReadRequest {
    pub group: u64,
    pub range: std::ops::Range<u64>,
    pub bytes_max: usize,
    pub reply: oneshot::Sender<Result<Vec<LogEntry>, LogError>>,
}

/// The reader thread, which serves requests until the channel is closed.
pub(super) struct Reader {
    pub shared: Arc<Shared>,
    pub requests: Receiver<ReadRequest>,
}

impl Reader {
    pub fn run(self) {
        while let Ok(request) = self.requests.recv() {
            let read = self.read(&request);
            // The caller may have cancelled the read.
            request.reply.send(read).ok();
        }
    }

    fn read(&self, request: &ReadRequest) -> Result<Vec<LogEntry>, LogError> {
        let ReadRequest { group, range, bytes_max, .. } = request;
        let mut entries = Vec::new();
        // Catch the panic that raft-engine raises when it reads an unexpected entry.
        catch_unwind(AssertUnwindSafe(|| {
            let bytes_max = Some(READ_BYTES_MAX.min(*bytes_max));
            self.shared.engine.fetch_entries_to::<Adapter>(*group, range.start, range.end, bytes_max, &mut entries)
        }))
        .map_err(|panic| LogError::Corrupt(format!("group {group}: entries {range:?}: {}", panic_message(&*panic))))?
        .map_err(|error| read_error(&format!("group {group}: entries {range:?}"), &error))?;
        Ok(entries)
    }
}

/// Classifies a read error. An I/O error counts as corruption only if it indicates damaged data. Any other error always
/// counts as corruption.
fn read_error(what: &str, error: &raft_engine::Error) -> LogError {
    match error {
        raft_engine::Error::Io(io_error) if !is_file_corruption(io_error) => LogError::Read(format!("{what}: {error}")),
        _ => LogError::Corrupt(format!("{what}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_read_is_not_reported_as_corruption() {
        let refused = |code| read_error("entries", &std::io::Error::from_raw_os_error(code).into());
        assert!(matches!(refused(5), LogError::Read(_)));
        assert!(matches!(refused(28), LogError::Read(_)));
        assert!(matches!(refused(2), LogError::Corrupt(_)));
        let checksum = raft_engine::Error::Corruption("checksum".to_owned());
        assert!(matches!(read_error("entries", &checksum), LogError::Corrupt(_)));
    }
}
