//! The commands that a consumer and its deliveries send to the consumer's background task.

use dwell_proto::v1;
use tokio::sync::oneshot;

use super::settlement::Settlement;
use crate::types::error::Error;

/// A command for a consumer's background task.
#[derive(Debug)]
pub(super) enum Command {
    Settle(Settle),
    /// Settles (acks, nacks or rejects) several messages in one request.
    SettleAll(Vec<Settle>),
    SetCredit(u32),
    Cancel,
    Close(oneshot::Sender<Result<(), Error>>),
}

/// A pending ack, nack, reject or lease extension for one message.
#[derive(Debug)]
pub(super) struct Settle {
    pub(super) lease: v1::Lease,
    pub(super) settlement: Settlement,
    /// Whether the server may already have applied this operation. Set if the stream broke after the operation was
    /// sent.
    pub(super) maybe_applied: bool,
    /// The channel that receives the result, or `None` if no caller is waiting for the result.
    pub(super) answer: Option<oneshot::Sender<Result<(), Error>>>,
}
