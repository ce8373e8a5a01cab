//! A real S3 server for tests and benchmarks. It needs SeaweedFS's `weed` on `PATH`, which `tools/setup s3` installs.

mod proxy;
mod server;

pub use proxy::Proxy;
pub use server::{S3Server, environment, url};
