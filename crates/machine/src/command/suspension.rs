//! Suspends the work that runs for a user who is not connected: schedules and push.

/// A command that suspends a schedule or a queue's push, or lifts the suspension.
///
/// The state machine cannot tell what an owner may do, because only the system Raft group stores users. The leader
/// decides, and the command has no effect if the work has another owner by the time that it is applied.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetSuspension {
    /// Whether `name` is a schedule or a push queue.
    #[prost(enumeration = "WorkKind", tag = "1")]
    pub kind: i32,
    /// The name of the schedule or queue.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The owner whose access was checked.
    #[prost(message, required, tag = "3")]
    pub owner: Owner,
    /// The reason to suspend the work, or `None` to lift the suspension.
    #[prost(enumeration = "Suspension", optional, tag = "4")]
    pub suspension: Option<i32>,
}

/// The user for whom a schedule or a push runs.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Owner {
    /// The user's name, or empty if authentication was disabled.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The user's [ID](crate::UserRecord::id), which a later user of the same name does not have.
    #[prost(uint64, tag = "2")]
    pub id: u64,
}

/// A kind of work that has an [`Owner`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum WorkKind {
    /// A schedule, which publishes for its owner.
    Schedule = 0,
    /// A queue's push, which consumes for its owner.
    Push = 1,
}

/// The reason why work must not run for its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Suspension {
    /// The owner no longer exists.
    OwnerRemoved = 0,
    /// The owner lacks the permission that the work needs.
    PermissionLost = 1,
    /// The owner of a push uses single sign-on.
    ExternalOwner = 2,
    /// The owner uses single sign-on, and has not logged in for too long.
    LoginLapsed = 3,
}

impl Suspension {
    /// Decodes a stored suspension.
    pub(crate) fn from_stored(stored: Option<i32>) -> Option<Suspension> {
        stored.map(|number| Suspension::try_from(number).unwrap_or_default())
    }

    /// Returns the cause and the remedy, as a clause about the schedule or queue.
    pub fn explain(self, kind: WorkKind, owner: &str) -> String {
        let (needed, takeover) = match kind {
            WorkKind::Schedule => ("write to its target", "declare the schedule again"),
            WorkKind::Push => {
                ("read the queue", "set the URL with `dwell queue update --push-url` (`take_ownership` in the API)")
            }
        };
        match self {
            Suspension::OwnerRemoved => format!("its owner `{owner}` was removed; to take it over, {takeover}"),
            Suspension::PermissionLost => {
                format!("its owner `{owner}` may not {needed}; restore that permission, or {takeover}")
            }
            Suspension::ExternalOwner => {
                format!("its owner `{owner}` uses single sign-on; as a local user, {takeover}")
            }
            Suspension::LoginLapsed => format!(
                "its owner `{owner}` has not logged in within `oidc_schedule_lifetime_ms`; have them log in, or \
                 {takeover}"
            ),
        }
    }
}
