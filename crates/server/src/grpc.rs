//! The gRPC front end, which passes HTTP/2 requests to the [router](crate::router). It also serves health checks,
//! reflection and the KEDA scaler.

pub mod standard_services;
mod codec;
mod coordinated;
mod deadline;
pub mod scaler;
pub mod service;
