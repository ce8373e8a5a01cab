//! Relays the rows of a PostgreSQL table to Dwell, exactly once.

mod metrics;

pub use metrics::Metrics;
