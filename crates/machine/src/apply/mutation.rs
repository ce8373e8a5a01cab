//! Handlers that recall, reschedule, expire and redrive stored messages.

mod action;
mod held_copy;
pub(crate) mod targeted;
pub(crate) mod bulk;
