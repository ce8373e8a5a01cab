//! What the broker needs for push queues. [`push_supervisor`](crate::push_supervisor) runs them through the router, so
//! it is in a higher layer.

pub mod changes;
pub mod pusher;
