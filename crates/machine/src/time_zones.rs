//! The replicated time zone database, and the conversion between instants and local times.

pub(crate) mod zone;
pub(crate) mod tzdb;

pub(crate) use tzdb::{TimeZoneDatabase, is_newer};
