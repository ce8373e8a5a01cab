//! The data types of the API: messages, settings, results and errors.

pub(crate) mod declared;
pub(crate) mod error;
pub(crate) mod failure_report;
pub(crate) mod message;
pub(crate) mod published;
pub(crate) mod settings;
pub(crate) mod trace;
