//! An open connection, from `open` until `close`.

mod state;
mod arrivals;
mod frames;
mod event_loop;

pub use self::event_loop::IDLE_TIMEOUT;
pub use self::state::{CHANNEL_MAX, Connection};
