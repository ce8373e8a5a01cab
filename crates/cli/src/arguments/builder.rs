//! A helper for passing optional command-line flags to builder methods.

/// Extension trait for builders with `fn(self, T) -> Self` setters.
pub trait SetIfSome: Sized {
    /// Calls the setter `set` if `value` is `Some`. Otherwise, returns the builder unchanged.
    fn set_if_some<T>(self, value: Option<T>, set: impl FnOnce(Self, T) -> Self) -> Self {
        match value {
            Some(value) => set(self, value),
            None => self,
        }
    }
}

impl<Builder> SetIfSome for Builder {}
