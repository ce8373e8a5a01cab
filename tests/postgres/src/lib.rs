//! A real PostgreSQL server for tests and benchmarks, which `tools/setup postgres` installs.
//!
//! SQL runs through `psql`, so that a build without the outbox compiles no driver.

mod session;
mod process;
mod server;
mod pooler;

pub use pooler::PgBouncer;
pub use server::Postgres;
pub use session::Session;
