//! Conversion between AMQP content and Dwell messages.

pub mod celery_delay;
mod delay;
pub mod inbound;
mod deaths;
pub mod outbound;
