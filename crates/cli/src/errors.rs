//! Error reporting.

pub mod suggestions;
pub mod no_answer;
mod flags;
mod hint;
#[cfg(not(all(feature = "import", feature = "kubernetes", feature = "outbox", feature = "transfer")))]
pub mod missing_feature;
pub mod incomplete;
pub mod received;
pub mod unconfirmed;
pub mod report;
