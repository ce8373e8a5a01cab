//! The result of declaring a resource such as a queue or an exchange.

use std::fmt;

/// The result of a successful declaration, or of updating a queue.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Declared {
    /// `true` if the resource was created, or `false` if it already existed.
    pub created: bool,
    /// `true` if a queue was updated, or if the declaration raised the [version](crate::QueueSettings::version).
    pub updated: bool,
    /// `true` if the declaration had no effect, because the resource has a higher version.
    pub superseded: bool,
    /// Human-readable warnings about configuration problems that can cause message loss, such as a missing dead-letter
    /// queue or an exchange without bindings. They are not errors, because the missing resources can be declared later.
    pub warnings: Vec<String>,
    /// The secret that signs a queue's [push](crate::QueueSettings::push) requests, if this call generated it. It is
    /// never returned again, and `Debug` output omits it.
    pub push_secret: Option<String>,
}

impl fmt::Debug for Declared {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Declared { created, updated, superseded, warnings, push_secret: _ } = self;
        formatter
            .debug_struct("Declared")
            .field("created", created)
            .field("updated", updated)
            .field("superseded", superseded)
            .field("warnings", warnings)
            .finish_non_exhaustive()
    }
}
