//! Process-wide setup.

mod identity_provider;
#[cfg(feature = "push")]
mod pusher;
pub mod extensions;
pub mod logging;
pub mod malloc;
pub mod signals;
