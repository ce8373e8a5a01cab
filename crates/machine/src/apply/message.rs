//! The life cycle of a message: scheduled → ready → leased → gone.
//!
//! Every stored message has a row in the `Messages` table, and one more record that depends on its state:
//!
//! - A scheduled message has a row in the due index, which is its release timer.
//! - A ready message has a row in the ready index.
//! - A leased message has a lease.
//! - A dead letter that cannot be routed yet has a row in the `Retained` table.
//! - A failed message has a row in the `Failed` table.
//! - A message that is waiting to be routed to other queues has a timer that resumes the routing.
//!
//! A message that can expire also has an expiry timer. If that timer fires while the message is leased, it has no
//! effect, and expiry is checked again when the message is requeued.

mod ready;

pub(crate) mod lease;

pub(crate) mod gate;
pub(crate) mod throttle;
pub(crate) mod drain;

pub(crate) mod removal;
pub(crate) mod retention;
pub(crate) mod failed;
pub(crate) mod overflow;
pub(crate) mod dispatch;
pub(crate) mod delay;
pub(crate) mod ttl_expiry;

pub(crate) mod reschedule;
pub(crate) mod requeue;
pub(crate) mod targets;
pub(crate) mod enqueue;

pub(crate) mod conflict;
pub(crate) mod version;
pub(crate) mod fan_out;
mod dead_letter;
pub(crate) mod delayed_routing;
pub(crate) mod follow_up;
