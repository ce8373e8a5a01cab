//! AMQP channels. Each channel runs as a task that executes the client's methods in order and sends deliveries to the
//! client.

mod confirms;
mod consumers;
mod unsettled_count;
mod final_rejects;
pub mod transaction;
mod state;
mod names;
mod deliver;
mod consume;
mod mutations;
mod publish;
mod dispatch;
mod event_loop;

pub use self::event_loop::ChannelInput;
pub use self::state::{Channel, ChannelContext};
