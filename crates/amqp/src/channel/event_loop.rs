//! The task that runs a channel until it closes.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::MissedTickBehavior;

use super::state::{BATCH_MAX, Channel, CloseReason};
use crate::arguments::delayed_retry::RequeueCause;
use crate::codec::{Method, Reply};
use crate::connection::Command;
use crate::delivery::settlements::Settlement;
use crate::delivery::unacked::extend_get_leases;
use crate::error::Failure;
use crate::io::outbox::Outbox;
use crate::io::shutdown::with_grace_period;

/// The interval between lease extensions for `basic.get` deliveries. A lease lasts 30 seconds by default.
const LEASE_EXTENSION_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which a channel checks for consumer timeouts, and for free memory while its consumers are paused.
const CONSUMER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A message from the connection to a channel's task.
#[derive(Debug)]
pub enum ChannelInput {
    /// Executes a command. The permit reserves memory for the message body while the command is queued.
    Execute(Command, Option<OwnedSemaphorePermit>),
    /// Closes the channel with an error.
    Stop(Failure),
    /// Closes the channel at the client's request.
    Close,
}

impl Channel {
    /// Runs the channel until it closes or the connection is lost. Returns the failure, if any, that the connection
    /// must report to the client.
    ///
    /// Futures on cold paths are boxed throughout this module, to keep each channel's task small.
    pub async fn run(mut self: Box<Self>, mut work: mpsc::Receiver<ChannelInput>) -> Option<Failure> {
        let stopping = self.context.stopping.clone();
        // At shutdown, wait only for the grace period. Otherwise, a blocked publish could prevent the channel from ever
        // requeuing its deliveries.
        let end =
            with_grace_period(&stopping, pin!(self.run_until_closed(&mut work))).await.unwrap_or(CloseReason::Lost);
        // Drop the receiver so that the connection does not block on this channel during cleanup.
        drop(work);
        // If a delivery is still in progress at this point, the connection must be closing. Abort the delivery and
        // ignore the result.
        self.outbox.abort_transfer();
        let _ = Box::pin(self.finish_transfer()).await;
        self.report_final_rejects();
        let mut outbox = Box::pin(self.leave(end.ends_connection())).await;
        let failure = match end {
            CloseReason::Failed(failure) => Some(failure),
            CloseReason::ByClient => {
                outbox.write(&Reply::ChannelClosed);
                None
            }
            CloseReason::Lost => return None,
        };
        let _ = outbox.flush().await;
        failure
    }

    async fn run_until_closed(&mut self, work: &mut mpsc::Receiver<ChannelInput>) -> CloseReason {
        let Err(end) = self.serve(work).await;
        match &end {
            CloseReason::Lost => Box::pin(self.drain_commands(work)).await,
            CloseReason::Failed(failure) if failure.code.closes_connection() => {
                if self.sending.is_some() {
                    self.outbox.discard();
                }
            }
            // Finish sending the current message first, so that the close frame is not sent in the middle of it.
            CloseReason::Failed(_) | CloseReason::ByClient => {
                work.close();
                return Box::pin(self.finish_transfer()).await.map_or_else(CloseReason::Failed, |()| end);
            }
        }
        end
    }

    /// Executes the acknowledgements and publishes that arrived before the connection broke.
    async fn drain_commands(&mut self, work: &mut mpsc::Receiver<ChannelInput>) {
        while let Some(ChannelInput::Execute(command, _permit)) = work.recv().await {
            if self.execute(command).await.is_err() {
                return;
            }
        }
    }

    async fn serve(
        &mut self,
        work: &mut mpsc::Receiver<ChannelInput>,
    ) -> Result<std::convert::Infallible, CloseReason> {
        let mut extension = tokio::time::interval(LEASE_EXTENSION_INTERVAL);
        extension.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut check = tokio::time::interval(CONSUMER_CHECK_INTERVAL);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.settlements.send_acks();
            let consumers = &mut self.consumers;
            // If the client stops reading, pause deliveries but keep processing its commands.
            let has_output = !self.outbox.is_empty();
            let is_full = self.outbox.is_full();
            tokio::select! {
                advanced = self.outbox.advance(), if has_output => {
                    if let Some(result) = advanced? {
                        self.transfer_ended(result).map_err(CloseReason::Failed)?;
                        self.update_credit().await;
                    }
                }
                first = work.recv() => self.handle_input(first.ok_or(CloseReason::Lost)?, work).await?,
                event = poll_fn(|context| consumers.poll_next(context)), if !is_full => {
                    self.handle_consumer_events(event).await.map_err(CloseReason::Failed)?;
                }
                Some((info, outcome)) = self.publications.next() => self.handle_confirms(info, outcome).await?,
                Some(()) = self.settlements.next() => {}
                // The `basic.cancel` may have arrived in time while this task was blocked.
                () = self.final_rejects.expired() => if work.is_empty() {
                    self.report_final_rejects();
                    self.update_credit().await;
                },
                _ = check.tick(), if self.unacked.has_deadlines() || self.unacked_memory.is_exhausted() => {
                    // An acknowledgement may have arrived in time while this task was blocked.
                    for _ in 0..work.len() {
                        let Ok(input) = work.try_recv() else { break };
                        Box::pin(self.handle_input(input, work)).await?;
                    }
                    let (channel, _) = self.outbox.framing();
                    self.unacked.check_deadlines(channel).map_err(CloseReason::Failed)?;
                    self.update_credit().await;
                }
                _ = extension.tick(), if self.has_get_deliveries => {
                    let settled = self.transaction.iter().flat_map(|transaction| &transaction.settled);
                    let others = settled.map(|(held, _)| held).chain(self.sending.iter().map(|sending| &sending.held));
                    Box::pin(extend_get_leases(self.unacked.iter().chain(others))).await;
                }
            }
        }
    }

    /// Handles the input `first`, followed by any publishes and acknowledgements that are already queued.
    async fn handle_input(
        &mut self,
        first: ChannelInput,
        more: &mut mpsc::Receiver<ChannelInput>,
    ) -> Result<(), CloseReason> {
        let mut work = first;
        for taken in 1.. {
            let (command, _permit) = match work {
                ChannelInput::Execute(command, capacity) => (command, capacity),
                ChannelInput::Stop(failure) => return Err(CloseReason::Failed(failure)),
                ChannelInput::Close => return Box::pin(self.wait_for_pending()).await.and(Err(CloseReason::ByClient)),
            };
            let is_quick = matches!(command.method, Method::Publish { .. } | Method::Ack { .. });
            self.execute(command).await?;
            let Some(next) = (is_quick && taken < BATCH_MAX).then(|| more.try_recv().ok()).flatten() else { break };
            work = next;
        }
        self.update_credit().await;
        Ok(())
    }

    /// Requeues all unacknowledged messages and closes the consumers. A failed delivery attempt is counted only for
    /// messages that were sent to the client.
    async fn leave(self: Box<Self>, ends_connection: bool) -> Outbox {
        let Channel { mut unacked, mut unsettled, transaction, mut consumers, mut settlements, outbox, .. } = *self;
        let undone = transaction.unwrap_or_default().settled.into_iter().map(|(held, _)| held);
        let held: Vec<_> = undone.chain(unacked.take_all()).collect();
        unsettled.set(if ends_connection { held.len() } else { 0 });
        if !held.is_empty() {
            // Prevent the cluster from redelivering the requeued messages to this channel.
            consumers.pause().await;
        }
        // Wait for pending acks, nacks and rejects first. Otherwise, closing a consumer would requeue those messages as
        // if they had never been delivered.
        settlements.finish().await;
        let unsettled = if ends_connection { unsettled.total() } else { held.len() };
        settlements.settle(held, Settlement::Abandon { cause: RequeueCause::ChannelClose, unsettled });
        settlements.finish().await;
        consumers.into_all().for_each(|consumer| settlements.close(consumer));
        settlements.finish().await;
        outbox
    }
}
