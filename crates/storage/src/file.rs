//! File system primitives that all stores share.

mod directory_guard;
pub(crate) mod disk_full;
pub(crate) mod durable;
mod error;
mod read;
pub(crate) mod sealed;

pub(crate) use directory_guard::DirectoryGuard;
pub use error::FileError;
pub(crate) use error::IoResultExt;
pub(crate) use read::{file_names, read_optional};
