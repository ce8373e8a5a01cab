//! An open connection, from `open` until `close`.

mod state;
mod arrivals;
mod turn;
mod admission;
mod frames;
mod event_loop;

pub use self::state::{CHANNEL_MAX, Connection, IDLE_TIMEOUT};
