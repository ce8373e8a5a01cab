//! The result of declaring a resource such as a queue or an exchange.

/// The result of a successful declaration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Declared {
    /// `true` if the resource was created, or `false` if it already existed.
    pub created: bool,
    /// `true` if the declaration raised the [version](crate::QueueSettings::version) of a queue.
    pub updated: bool,
    /// `true` if the declaration had no effect, because the queue has a higher version.
    pub superseded: bool,
    /// Human-readable warnings about configuration problems that can cause message loss, such as a missing dead-letter
    /// queue or an exchange without bindings. They are not errors, because the missing resources can be declared later.
    pub warnings: Vec<String>,
}
