//! Relays the rows of a PostgreSQL table to Dwell, exactly once.
//!
//! The [`Relay`] is a durable producer that repeats three steps:
//!
//! 1. Choose a batch of rows, and record it in the journal table. The entry determines the requests and their sequence
//!    numbers.
//! 2. Send the requests.
//! 3. Remove the rows and the journal entry in one transaction.
//!
//! After a crash, the next relay finds the entry and sends the same requests, and Dwell answers those that it has
//! applied with their stored outcomes. A relay that wakes from a freeze can only do the same. A lease in the
//! journal keeps additional relays idle, but safety does not depend on any clock.
//!
//! In a partitioned namespace, the relay has one producer for each partition, and each sends its part of the batch.
//!
//! The database belongs to the application. The relay keeps no state in its session and adds no trigger, so it polls.
//! A constraint refuses invalid rows when they are inserted.
//!
//! Rows commit out of order, so each batch starts at the lowest visible ID. A recall can even commit before its publish.
//! It then misses, is kept, and returns to the outbox when the publish has been applied.
//!
//! A row for a full, missing or forbidden destination is marked in the column `waits_for`, as are the rows that must
//! not overtake it. Batches skip marked rows by index, so their number does not matter. A row that only keeps its order
//! is unmarked as soon as the row that it `follows` is removed, even if the destination is full again.

mod connect_error;
mod error;
mod row;
mod requests;
mod cursor;
mod batch;
mod database;
mod schema;
mod session;
mod frontier;
mod lease;
mod test_journal;
mod failed;
mod backlog;
mod health;
mod metrics;
mod tables;
mod provisional;
mod clock;
mod waiting;
mod planner;
mod refusal;
mod sender;
mod monitor;
mod tenure;
mod relay;

pub use connect_error::{Attempt, ConnectError};
pub use database::Database;
pub use error::Error;
pub use failed::{Retried, retry};
pub use metrics::Metrics;
pub use relay::Relay;
pub use schema::Schema;
