//! The kinds of operation that the audit log distinguishes.

/// The treatment of an operation in the audit log. Denials are recorded in every class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Publishing and consuming. It is recorded in a console session. Of a program's traffic, only replacements are.
    Traffic,
    /// A read of settings or statistics, which clients poll. It is recorded only at the debug level.
    Status,
    /// A read that can return messages, or their IDs or errors. It is recorded with the number of results.
    Content,
    /// A change to messages with given IDs or handles. Applications make these at a high rate.
    Targeted,
    /// Any other change, and a backup.
    Change,
}
