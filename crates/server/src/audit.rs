//! The audit log: one JSON record for each login, denial and change, with the `tracing` target `dwell::audit`.
//!
//! An operation is recorded unless its name marks it as a read, and its arguments are derived from its protobuf schema.
//! New operations and fields are therefore covered without a change here.

mod fields;
mod class;
mod log;
mod logins;
mod call;

pub use self::call::{CallAudit, Origin};
pub use self::log::AuditLog;
pub use self::logins::{LoginAudit, SessionEvent};
