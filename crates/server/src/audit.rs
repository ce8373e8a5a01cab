//! The audit log: one JSON record for each login, denial, change and read of messages, with the `tracing` target
//! `dwell::audit`.
//!
//! The table in `broker::operations` gives each operation its [`Class`]. A record's arguments are derived from the
//! protobuf schema, so new fields are covered without a change here.

mod fields;
mod class;
mod effect;
mod summary;
mod log;
mod logins;
mod call;

pub use self::call::{CallAudit, Origin};
pub use self::class::Class;
pub use self::log::AuditLog;
pub use self::logins::{LoginAudit, SessionEvent};
