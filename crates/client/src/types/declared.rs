//! The result of declaring a resource such as a queue or an exchange.

/// The result of a successful declaration. The resource now exists with the requested settings.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Declared {
    /// `true` if the resource was created, or `false` if it already existed.
    pub created: bool,
    /// Human-readable warnings about configuration problems that can cause message loss, such as a missing dead-letter
    /// queue or an exchange without bindings. They are not errors, because the missing resources can be declared later.
    pub warnings: Vec<String>,
}
