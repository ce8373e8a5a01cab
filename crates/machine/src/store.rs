//! The ordered key-value store that holds the state machine's data. This module defines the store traits, the key and
//! value encodings, and an in-memory implementation.

pub(crate) mod table;
pub(crate) mod error;
pub(crate) mod key;
pub(crate) mod row_key;
pub(crate) mod value;
pub(crate) mod traits;
pub(crate) mod sorted_map;
pub(crate) mod digest;
pub(crate) mod memory;

pub(crate) use error::{StoreError, StoreResult, corrupt, malformed};
pub(crate) use key::{Position, RecordKey, Timer, TimerKind};
pub(crate) use memory::MemoryStore;
pub(crate) use row_key::RowKey;
pub(crate) use sorted_map::SortedMap;
pub(crate) use table::Table;
pub(crate) use traits::{ReadExt, Store, StoreRead, WriteExt};
pub(crate) use value::{Decodable, Value, decode};
