//! Client options and credentials.

pub(crate) mod login;
pub(crate) mod options;
