//! The delayed-message workloads (group `d`). They measure delivery lateness, operations on scheduled messages, and
//! restart time.

mod pending;
mod calls;
mod inventory;
mod burst;
mod lateness;
mod apply_time;
mod scheduling;
mod operations;

pub use self::calls::Calls;
pub use self::pending::{Pending, Spread};

pub use self::lateness::{Lateness, Timing};
pub use self::operations::Operations;
pub use self::scheduling::Scheduling;
