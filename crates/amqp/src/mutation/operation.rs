//! The reserved exchanges, and what each of them does.

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Removes messages.
    Recall,
    /// Changes the due time of messages.
    Reschedule,
}

impl Operation {
    /// Returns the operation that a publish to `exchange` requests, if any.
    pub fn of_exchange(exchange: &str) -> Option<Operation> {
        match exchange {
            "amq.dwell.recall" => Some(Operation::Recall),
            "amq.dwell.reschedule" => Some(Operation::Reschedule),
            _ => None,
        }
    }
}
