//! Links. An *incoming* link carries messages from the client, and an *outgoing* one carries them to it.

mod incoming;
mod loading;
mod subscription;
mod outgoing;
mod attach;

pub use self::attach::{Link, attach, write_refusal};
pub use self::incoming::{Arrival, Destination};
pub use self::outgoing::{Source, Wire};
pub use self::subscription::Departure;
