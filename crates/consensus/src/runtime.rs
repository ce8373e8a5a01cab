//! Helpers for managing async tasks and running blocking work.

pub mod blocking;
pub(crate) mod tasks;
