//! Handlers that recall, reschedule, expire, retry and move stored messages.

mod action;
pub(crate) mod targeted;
pub(crate) mod bulk;
pub(crate) mod forget;
