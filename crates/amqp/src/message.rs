//! Conversion between AMQP content and Dwell messages.

pub mod celery_delay;
pub mod delay;
mod job_headers;
pub mod calendar_headers;
pub mod inbound;
pub mod deaths;
pub mod outbound;
