//! Recognizes errors caused by a full disk or an exhausted quota.

use std::io;

pub(crate) fn is_io_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The binding exposes RocksDB's subcodes only as text.
pub(crate) fn is_database_error(error: &rocksdb::Error) -> bool {
    error.kind() == rocksdb::ErrorKind::IOError
        && ["No space left on device", "quota exceeded"].iter().any(|text| error.as_ref().contains(text))
}
