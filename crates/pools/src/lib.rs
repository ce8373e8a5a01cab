//! Resource pools that clients share fairly.
//!
//! [`Shares`] divides a limited resource fairly between clients. [`DeliveryMemory`] builds on [`Shares`] to limit the
//! memory used by messages that are being sent to consumers.

mod shares;
mod delivery;
pub mod transit;

pub use self::delivery::*;
pub use self::shares::{Share, Shares};
