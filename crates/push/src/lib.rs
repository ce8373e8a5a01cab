//! HTTP push: consumes a queue, and posts each message to a URL with a
//! [Standard Webhooks](https://www.standardwebhooks.com) signature.
//!
//! A [`Pusher`] is an ordinary consumer, so the queue's attempts, backoff, groups and limits apply as they do to any
//! worker. Neither the queue's owner, nor its publishers, nor the endpoint is trusted.
//!
//! The crate uses hyper's connections directly. A pooling client can neither limit its open connections nor share them
//! fairly between queues. Redirects and proxy variables, which would bypass the allow list, do not exist at this level.

mod error;
mod config;
mod destination;
mod allow_list;
mod signature;
mod request;
mod body;
mod response;
mod resolver;
mod proxy;
mod dialer;
mod connection;
mod budget;
mod throttle;
mod metrics;
mod worker;
mod pusher;

pub use budget::INLINE_BYTES_MAX;
pub use config::{Config, Endpoint, Format};
pub use error::Error;
pub use pusher::Pusher;
pub use throttle::Hold;
