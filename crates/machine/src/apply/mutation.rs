//! Handlers that recall, reschedule, expire and redrive stored messages.

mod action;
pub(crate) mod targeted;
pub(crate) mod bulk;
