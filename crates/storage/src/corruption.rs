//! Reports file corruption. A file is corrupt if its contents differ from what was written.
//!
//! A checksum mismatch, a truncated file and a missing file all count as corruption. An invalid value with a valid
//! checksum does not, because it indicates a bug that would affect every node. Full disks and failed reads do not count
//! either, because the data may still be intact.
//!
//! Code that detects corruption reports it to a [`CorruptionSignal`], which persists the report and wakes the task that
//! owns the files. That task closes and reopens the files, and chooses a recovery method while reopening them.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use prost::Message;
use tokio::sync::watch;

use crate::file::sealed::Seal;
use crate::file::{durable, read_optional};

/// The name of the file that marks its directory as corrupt.
pub(crate) const MARKER: &str = "DAMAGED";
const SEAL: Seal = Seal { magic: b"DWELLDMG" };

/// The storage component in which corruption was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CorruptPart {
    /// The Raft log.
    Log,
    /// A Raft group's state database.
    State,
    /// A snapshot.
    Snapshot,
}

impl CorruptPart {
    /// All storage components.
    pub const ALL: [CorruptPart; 3] = [CorruptPart::Log, CorruptPart::State, CorruptPart::Snapshot];

    /// Returns the name used in files, messages and metric labels.
    pub fn name(self) -> &'static str {
        match self {
            CorruptPart::Log => "log",
            CorruptPart::State => "state",
            CorruptPart::Snapshot => "snapshot",
        }
    }

    fn from_name(name: &str) -> Option<CorruptPart> {
        CorruptPart::ALL.into_iter().find(|part| part.name() == name)
    }
}

impl fmt::Display for CorruptPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A report of detected corruption.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Corruption {
    /// The affected storage component.
    pub part: CorruptPart,
    /// The error that revealed the corruption.
    pub reason: String,
    /// The Raft group that owns the corrupt files. `None` for the Raft log, which is shared by all groups.
    pub group: Option<u64>,
}

impl Corruption {
    /// Creates a corruption report for this node's replica of `group`.
    pub fn for_group(group: u64, part: CorruptPart, reason: impl fmt::Display) -> Corruption {
        Corruption { part, reason: reason.to_string(), group: Some(group) }
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.group {
            Some(group) => write!(f, "the {} of group {group} is corrupt: {}", self.part, self.reason),
            None => write!(f, "the {} is corrupt: {}", self.part, self.reason),
        }
    }
}

/// A signal for reporting corruption in the Raft log or in one replica. Only the first report is kept. Cheap to clone.
///
/// Every handle to a replica's files holds a clone of this signal. That lets [`CorruptionSignal::released`] wait until
/// all the files are closed.
#[derive(Clone)]
pub struct CorruptionSignal {
    shared: Arc<Shared>,
    /// A receiver that keeps the channel open until the last clone of the signal is dropped.
    receiver: watch::Receiver<Option<Corruption>>,
}

struct Shared {
    group: Option<u64>,
    record: Box<Recorder>,
    corruption: watch::Sender<Option<Corruption>>,
}

type Recorder = dyn Fn(&Corruption) -> io::Result<()> + Send + Sync;

impl CorruptionSignal {
    /// Creates a corruption signal for this node's replica of `group`, or for the Raft log if `group` is `None`. The
    /// `record` callback must store a corruption report durably.
    pub fn new(
        group: Option<u64>,
        record: impl Fn(&Corruption) -> io::Result<()> + Send + Sync + 'static,
    ) -> CorruptionSignal {
        let (corruption, receiver) = watch::channel(None);
        CorruptionSignal { shared: Arc::new(Shared { group, record: Box::new(record), corruption }), receiver }
    }

    /// Persists a corruption report and wakes the tasks that are waiting on this signal. Only the first report is
    /// stored. Every caller blocks until that report has been written.
    pub fn report(&self, part: CorruptPart, reason: impl fmt::Display) {
        self.shared.corruption.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            let corruption = first.insert(Corruption { part, reason: reason.to_string(), group: self.shared.group });
            tracing::error!(
                part = part.name(),
                group_id = corruption.group,
                reason = corruption.reason,
                "corruption detected"
            );
            if let Err(error) = (self.shared.record)(corruption) {
                // Logging the error is enough. The node closes the corrupt files regardless, and detects the corruption
                // again the next time it reads them.
                tracing::error!(%error, "failed to write the corruption marker");
            }
            true
        });
    }

    /// Returns the first corruption report, if any.
    pub fn corruption(&self) -> Option<Corruption> {
        self.receiver.borrow().clone()
    }

    /// Waits until corruption is reported.
    pub async fn reported(&self) -> Corruption {
        let reported =
            self.receiver.clone().wait_for(Option::is_some).await.ok().and_then(|corruption| corruption.clone());
        match reported {
            Some(corruption) => corruption,
            // Unreachable: `self` holds the sender.
            None => std::future::pending().await,
        }
    }

    /// Waits until all other clones of the signal are dropped. At that point, no database, snapshot or snapshot builder
    /// is using the replica's files.
    pub async fn released(self) {
        let CorruptionSignal { shared, receiver } = self;
        drop(receiver);
        shared.corruption.closed().await;
    }
}

impl Default for CorruptionSignal {
    /// Creates a signal that records nothing on disk.
    fn default() -> CorruptionSignal {
        CorruptionSignal::new(None, |_| Ok(()))
    }
}

impl fmt::Debug for CorruptionSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CorruptionSignal").field(&self.corruption()).finish()
    }
}

#[derive(Clone, PartialEq, Message)]
struct MarkerRecord {
    #[prost(string, tag = "1")]
    part: String,
    #[prost(string, tag = "2")]
    reason: String,
}

/// Durably writes the marker file that flags `directory` as corrupt.
pub(crate) fn write_marker(directory: &Path, corruption: &Corruption) -> io::Result<()> {
    let record = MarkerRecord { part: corruption.part.name().to_owned(), reason: corruption.reason.clone() };
    durable::replace_file(&directory.join(MARKER), &SEAL.close(&record.encode_to_vec()))
}

/// Reads the corruption marker file in `directory`. The directory counts as corrupt even if the marker's contents are
/// unreadable.
pub(crate) fn read_marker(directory: &Path) -> io::Result<Option<Corruption>> {
    let Some(sealed) = read_optional(&directory.join(MARKER))? else { return Ok(None) };
    let record = SEAL.open(&sealed).ok().and_then(|body| MarkerRecord::decode(body).ok());
    let part = record.as_ref().and_then(|record| CorruptPart::from_name(&record.part)).unwrap_or(CorruptPart::Log);
    let reason = record.map_or_else(|| format!("the file {MARKER} exists"), |record| record.reason);
    Ok(Some(Corruption { part, reason, group: None }))
}

/// Returns `true` if a RocksDB error indicates a corrupt or missing file.
pub(crate) fn is_database_corruption(error: &rocksdb::Error) -> bool {
    match error.kind() {
        rocksdb::ErrorKind::Corruption => true,
        // RocksDB opens only files that its manifest lists, so a missing file means that data was lost.
        rocksdb::ErrorKind::IOError => error.as_ref().contains("No such file or directory"),
        _ => false,
    }
}

/// Returns `true` if an I/O error indicates a truncated, missing or invalid file, as opposed to a failed read.
pub(crate) fn is_file_corruption(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound | io::ErrorKind::InvalidData)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use dwell_test_support::decoding::{Bound, cases, decode_within, must, tampered};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_first_report_is_recorded() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_owned();
        let signal = CorruptionSignal::new(Some(4), move |corruption| write_marker(&path, corruption));
        assert_eq!((signal.corruption(), read_marker(directory.path()).unwrap()), (None, None));
        signal.report(CorruptPart::State, "block 7");
        signal.clone().report(CorruptPart::Snapshot, "file 3");
        let corruption = Corruption::for_group(4, CorruptPart::State, "block 7");
        assert_eq!(signal.corruption(), Some(corruption.clone()));
        assert_eq!(read_marker(directory.path()).unwrap(), Some(Corruption { group: None, ..corruption }));
    }

    fn marker() -> bytes::Bytes {
        MarkerRecord { part: "state".to_owned(), reason: "a block".to_owned() }.encode_to_vec().into()
    }

    proptest! {
        #![proptest_config(cases(300))]

        #[test]
        fn a_marker_counts_whatever_it_contains(body in tampered(Just(marker()), 0), sealed in any::<bool>()) {
            let directory = tempfile::tempdir().unwrap();
            let frame = if sealed { SEAL.close(&body) } else { body };
            fs::write(directory.path().join(MARKER), &frame).unwrap();
            let corruption = must(decode_within(frame.len(), Bound::times(16), || read_marker(directory.path()))?)?;
            prop_assert!(corruption.is_some());
        }
    }

    #[test]
    fn a_full_disk_or_io_error_is_not_corruption() {
        for (code, is_corruption) in [(28, false), (5, false), (2, true)] {
            assert_eq!(is_file_corruption(&io::Error::from_raw_os_error(code)), is_corruption, "errno {code}");
        }
    }
}
