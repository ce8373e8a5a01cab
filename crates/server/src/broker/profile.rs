//! The properties of an operation that admission control and routing need before its request is read.

/// How an operation is routed and limited.
#[derive(Clone, Copy)]
pub struct Profile {
    pub scope: Scope,
    pub size: Size,
    /// Whether the call is a long-lived stream of independent requests. Its handler must authorize each of them.
    pub is_multiplexed: bool,
    pub returns_leases: bool,
    /// Whether the operation works on a node that is catching up or was removed.
    pub is_diagnostic: bool,
    /// Whether the operation works on the files of the node that executes it.
    pub uses_own_files: bool,
}

impl Profile {
    pub const fn new(scope: Scope, size: Size) -> Profile {
        Profile {
            scope,
            size,
            is_multiplexed: false,
            returns_leases: false,
            is_diagnostic: false,
            uses_own_files: false,
        }
    }
}

/// Where an operation is executed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// On the leader of the call's namespace.
    Namespace,
    /// On the leader of the system Raft group.
    System,
    /// Like `System`, but the operation may change users or their permissions.
    Accounts,
    /// On the member that the client addresses.
    Member,
    /// Like `Member`, but the operation reports on the replica itself, even if that is incomplete or absent.
    Replica,
}

/// The kind of request payload, which determines its size limit.
#[derive(Clone, Copy)]
pub enum Size {
    /// Names, settings and headers.
    Small,
    /// Message bodies or leases.
    Messages,
    /// A chunk of a backup, or a time zone database.
    Upload,
}
