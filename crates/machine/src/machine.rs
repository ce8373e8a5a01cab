//! The public interface: [`Machine`](crate::Machine) applies log entries and answers queries.

pub(crate) mod core;
pub(crate) mod status;
pub(crate) mod views;
pub(crate) mod message_lookup;
pub(crate) mod browse;

pub(crate) mod history;
mod dry_run;
mod growth;
pub(crate) mod authorization;
pub(crate) mod forecast;
pub(crate) mod timeline;
pub(crate) mod diagnostics;
pub(crate) mod restore;
