//! Recognizes errors caused by a full disk or an exhausted quota.

use std::io;

pub(crate) fn is_io_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns `true` if RocksDB ran out of space. Checks the error text, because the `rocksdb` crate does not expose
/// status subcodes.
pub(crate) fn is_database_error(error: &rocksdb::Error) -> bool {
    error.kind() == rocksdb::ErrorKind::IOError
        && ["No space left on device", "quota exceeded"].iter().any(|text| error.as_ref().contains(text))
}
