//! Corruption: files whose contents differ from what was written.
//!
//! Corruption is detected by a checksum, or because a file is truncated or missing. A value that merely makes no sense
//! is not corruption, since a bug would produce it on every node. Neither is a full disk or a failed read: the data
//! may still be there.
//!
//! Code that detects corruption reports it to a [`DamageSignal`], which records it durably and wakes the owner of the
//! files. The owner closes them; what becomes of them is decided when they are next opened.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs, io};

use prost::Message;
use tokio::sync::watch;

use crate::durable;
use crate::sealed::Seal;

/// The name of the file that marks its directory as corrupt.
pub(crate) const MARKER: &str = "DAMAGED";
const SEAL: Seal = Seal { magic: b"DWELLDMG", version: 1 };

/// Whose files are damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamagedPart {
    /// The Raft log.
    Log,
    /// A group's database.
    State,
    /// A snapshot.
    Snapshot,
}

impl DamagedPart {
    /// All of them.
    pub const ALL: [DamagedPart; 3] = [DamagedPart::Log, DamagedPart::State, DamagedPart::Snapshot];

    /// As written in files, messages and metrics.
    pub fn name(self) -> &'static str {
        match self {
            DamagedPart::Log => "log",
            DamagedPart::State => "state",
            DamagedPart::Snapshot => "snapshot",
        }
    }

    fn of_name(name: &str) -> Option<DamagedPart> {
        DamagedPart::ALL.into_iter().find(|part| part.name() == name)
    }
}

impl fmt::Display for DamagedPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// Where.
    pub part: DamagedPart,
    /// How it was noticed.
    pub reason: String,
    /// The group that the files belong to, or `None` for the log, which all groups share.
    pub group: Option<u64>,
}

impl Damage {
    /// Describes corruption of one replica.
    pub fn of_group(group: u64, part: DamagedPart, reason: impl fmt::Display) -> Damage {
        Damage { part, reason: reason.to_string(), group: Some(group) }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.group {
            Some(group) => write!(f, "the {} of group {group} is damaged: {}", self.part, self.reason),
            None => write!(f, "the {} is damaged: {}", self.part, self.reason),
        }
    }
}

/// The destination of corruption reports for the log or for one replica. Cheap to clone; only the first report counts.
///
/// Every handle to a replica's files holds a clone, which lets [`DamageSignal::released`] tell when they are closed.
#[derive(Clone)]
pub struct DamageSignal {
    shared: Arc<Shared>,
    /// Counts the clones.
    receiver: watch::Receiver<Option<Damage>>,
}

struct Shared {
    group: Option<u64>,
    record: Box<Recorder>,
    damage: watch::Sender<Option<Damage>>,
}

type Recorder = dyn Fn(&Damage) -> io::Result<()> + Send + Sync;

impl DamageSignal {
    /// Creates the signal of a group's replica, or of the log. `record` stores a report durably.
    pub fn new(group: Option<u64>, record: impl Fn(&Damage) -> io::Result<()> + Send + Sync + 'static) -> DamageSignal {
        let (damage, receiver) = watch::channel(None);
        DamageSignal { shared: Arc::new(Shared { group, record: Box::new(record), damage }), receiver }
    }

    /// Records corruption durably and wakes the waiters. Blocks until the first report is recorded.
    pub fn report(&self, part: DamagedPart, reason: impl fmt::Display) {
        self.shared.damage.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            let damage = first.insert(Damage { part, reason: reason.to_string(), group: self.shared.group });
            tracing::error!(part = part.name(), group_id = damage.group, reason = damage.reason, "corruption detected");
            if let Err(error) = (self.shared.record)(damage) {
                // The files are closed regardless, and the corruption is detected again when they are next read.
                tracing::error!(%error, "failed to record the corruption");
            }
            true
        });
    }

    /// Returns the first report.
    pub fn damage(&self) -> Option<Damage> {
        self.receiver.borrow().clone()
    }

    /// Waits for a report.
    pub async fn reported(&self) -> Damage {
        let reported = self.receiver.clone().wait_for(Option::is_some).await.ok().and_then(|damage| damage.clone());
        match reported {
            Some(damage) => damage,
            // Unreachable: `self` holds the sender.
            None => std::future::pending().await,
        }
    }

    /// Waits until every other clone is dropped, which means that no database, snapshot or builder uses the files.
    pub async fn released(self) {
        let DamageSignal { shared, receiver } = self;
        drop(receiver);
        shared.damage.closed().await;
    }
}

impl Default for DamageSignal {
    /// Creates a signal that records nothing on disk.
    fn default() -> DamageSignal {
        DamageSignal::new(None, |_| Ok(()))
    }
}

impl fmt::Debug for DamageSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DamageSignal").field(&self.damage()).finish()
    }
}

#[derive(Clone, PartialEq, Message)]
struct MarkerRecord {
    #[prost(string, tag = "1")]
    part: String,
    #[prost(string, tag = "2")]
    reason: String,
}

/// Marks `directory` as corrupt, durably.
pub(crate) fn write_marker(directory: &Path, damage: &Damage) -> io::Result<()> {
    let record = MarkerRecord { part: damage.part.name().to_owned(), reason: damage.reason.clone() };
    durable::replace_file(&directory.join(MARKER), &SEAL.close(&record.encode_to_vec()))
}

/// Reads the marker of `directory`. A marker counts even if its contents are unreadable.
pub(crate) fn read_marker(directory: &Path) -> io::Result<Option<Damage>> {
    let sealed = match fs::read(directory.join(MARKER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        sealed => sealed?.into(),
    };
    let record = SEAL.open(&sealed).ok().and_then(|body| MarkerRecord::decode(body).ok());
    let part = record.as_ref().and_then(|record| DamagedPart::of_name(&record.part)).unwrap_or(DamagedPart::Log);
    let reason = record.map_or_else(|| format!("the file {MARKER} exists"), |record| record.reason);
    Ok(Some(Damage { part, reason, group: None }))
}

/// True if RocksDB found its files to be other than it wrote them, or gone.
pub(crate) fn is_database_damage(error: &rocksdb::Error) -> bool {
    match error.kind() {
        rocksdb::ErrorKind::Corruption => true,
        // Its own files, whose names it has from its manifest.
        rocksdb::ErrorKind::IOError => error.as_ref().contains("No such file or directory"),
        _ => false,
    }
}

/// True if a file ended too early, or is gone: not if the disk refused to read it.
pub(crate) fn is_file_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound | io::ErrorKind::InvalidData)
}

#[cfg(test)]
mod tests {
    use dwell_hostile_bytes::{Bound, cases, decode_within, must, tampered};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_first_report_is_recorded() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_owned();
        let signal = DamageSignal::new(Some(4), move |damage| write_marker(&path, damage));
        assert_eq!((signal.damage(), read_marker(directory.path()).unwrap()), (None, None));
        signal.report(DamagedPart::State, "block 7");
        signal.clone().report(DamagedPart::Snapshot, "file 3");
        let damage = Damage::of_group(4, DamagedPart::State, "block 7");
        assert_eq!(signal.damage(), Some(damage.clone()));
        assert_eq!(read_marker(directory.path()).unwrap(), Some(Damage { group: None, ..damage }));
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
            let damage = must(decode_within(frame.len(), Bound::times(16), || read_marker(directory.path()))?)?;
            prop_assert!(damage.is_some());
        }
    }

    #[test]
    fn a_disk_that_refuses_is_not_damage() {
        for (code, is_damage) in [(28, false), (5, false), (2, true)] {
            assert_eq!(is_file_damage(&io::Error::from_raw_os_error(code)), is_damage, "errno {code}");
        }
    }
}
