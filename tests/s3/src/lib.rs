//! Real object stores for tests and benchmarks.
//!
//! [`S3Server`] needs SeaweedFS's `weed` on `PATH`, which `tools/setup s3` installs. [`OtherStore`] needs `minio` or
//! `azurite-blob`, which `tools/setup stores` installs.

mod proxy;
mod server;
mod other_store;

pub use other_store::OtherStore;
pub use proxy::Proxy;
pub use server::{S3Server, environment, url};
