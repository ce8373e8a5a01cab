//! Submits one client's commands in order, while their rows are prefetched concurrently.

use dwell_machine::Command;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio_util::sync::CancellationToken;

use super::{Batching, PendingReply, Proposer};
use crate::raft::reads::Reads;
use crate::runtime::tasks::TaskScope;
use crate::types::FairnessKey;

/// An ordered series of commands, such as the requests of a stream. A command that waits for the disk delays only the
/// later commands of its own pipeline.
///
/// Dropping a pipeline discards the commands that have not entered the proposer's queue. Nothing would limit their
/// number or age any more, and the client's retries would have to wait behind them.
pub struct Pipeline {
    proposer: Proposer,
    reads: Reads,
    tasks: TaskScope,
    key: FairnessKey,
    /// A channel that is signalled once the last deferred command has entered the proposer's queue.
    deferred: Option<oneshot::Receiver<()>>,
    dropped: CancellationToken,
}

impl Pipeline {
    pub(crate) fn new(proposer: Proposer, reads: Reads, tasks: TaskScope, key: FairnessKey) -> Pipeline {
        Pipeline { proposer, reads, tasks, key, deferred: None, dropped: CancellationToken::new() }
    }

    /// Submits a command after the earlier ones, without waiting for the disk. The caller must limit the number of
    /// commands that await their replies.
    pub async fn submit(&mut self, command: Command) -> PendingReply {
        let key = self.key;
        let selection = self.reads.select(&command);
        self.deferred.take_if(|deferred| deferred.try_recv() != Err(TryRecvError::Empty));
        if selection.is_empty() && self.deferred.is_none() {
            return self.proposer.submit_for(key, command, Batching::Immediate).await;
        }

        let (reply, receiver) = oneshot::channel();
        let (queued, deferred) = oneshot::channel();
        let previous = self.deferred.replace(deferred);
        let proposer = self.proposer.clone();
        let reads = self.reads.clone();
        let defer = async move {
            reads.prefetch_selection(key, selection, &[&command]).await;
            // If the previous command was discarded, this one would leave a gap.
            if let Some(previous) = previous
                && previous.await.is_err()
            {
                return;
            }
            proposer.enqueue(key, command, Batching::Immediate, 0, reply).await;
            let _ = queued.send(());
        };

        let dropped = self.dropped.clone();
        self.tasks.spawn(async move {
            dropped.run_until_cancelled(defer).await;
        });
        PendingReply(receiver)
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}
