//! Sends deliveries to the client. A message is written to the channel's output buffer if memory is available.
//! Otherwise, it is sent as an unbuffered [transfer](crate::io::transfer).

use std::sync::Arc;

use dwell_client::{Delivery, Error};
use dwell_pools::{TransferError, Transferred};

use super::state::{Channel, Sending};
use crate::arguments::delayed_retry::RequeueCause;
use crate::codec::Reply;
use crate::delivery::settlements::Settlement;
use crate::delivery::source_queue::SourceQueue;
use crate::delivery::unacked::UnackedDelivery;
use crate::error::{Code, Failure};
use crate::io::outbox::TransferResult;
use crate::io::transfer::{self, DeliveryMethod, Frames};
use crate::message::outbound;

impl Channel {
    /// Sends a delivery to the client. `consumer` is `None` for `basic.get`. Must not be called while a background task
    /// is still sending an earlier message.
    pub(super) fn send(
        &mut self,
        delivery: Delivery,
        source: Arc<SourceQueue>,
        announcement: DeliveryMethod,
        consumer: Option<u64>,
        no_ack: bool,
    ) {
        let tag = self.unacked.next_tag();
        let bytes = transfer::size_of(&delivery);
        let delivery_count = source.delivery_count(&delivery);
        let is_buffered = delivery.omitted_bytes == 0 && self.outbox.try_reserve(&self.flow, bytes);
        if is_buffered {
            self.outbox.write(&announcement.reply(outbound::delivered(&delivery, tag)));
            self.outbox.write_content(&outbound::properties(&delivery, delivery_count), &delivery.message.body);
        } else {
            let client = self.context.account.client.clone();
            let frames = Frames::new(client, &delivery, delivery_count, announcement, tag, self.outbox.framing());
            self.outbox.start_transfer(self.flow.clone(), bytes, frames);
        }
        let may_be_buffered = self.unacked.follows_another(delivery.handle.sequence);
        let held = UnackedDelivery { may_be_buffered, ..UnackedDelivery::new(tag, delivery, source, consumer) };
        let sending = Sending { held, no_ack };
        if is_buffered {
            self.sent(sending);
        } else {
            self.sending = Some(Box::new(sending));
        }
    }

    fn sent(&mut self, Sending { held, no_ack }: Sending) {
        self.context.metrics.delivered.inc();
        if no_ack {
            self.settlements.settle([held], Settlement::Ack);
        } else {
            self.unacked.insert(held);
        }
    }

    /// Returns true if the channel has reached its prefetch limit. Deliveries that are settled in a transaction count
    /// until the commit.
    pub(super) fn is_prefetch_full(&self) -> bool {
        let uncommitted = self.transaction.as_ref().map_or(0, |transaction| transaction.consumer_deliveries);
        let sending = self.sending.iter().filter(|sending| !sending.no_ack && sending.held.consumer.is_some());
        self.unacked.consumer_deliveries() + uncommitted + sending.count() >= self.limit as usize
    }

    /// If a background task is sending a message to the client, waits for the task to finish.
    pub(super) async fn finish_transfer(&mut self) -> Result<(), Failure> {
        if self.sending.is_none() {
            return Ok(());
        }
        let result = self.settlements.drive_while(self.outbox.transferred()).await;
        result.map_or(Ok(()), |result| self.transfer_ended(result))
    }

    /// Handles the result of a background task that was sending a message. An error closes the connection, because the
    /// client may have received only part of the message.
    pub(super) fn transfer_ended(&mut self, result: TransferResult) -> Result<(), Failure> {
        let Some(sending) = self.sending.take() else { return Ok(()) };
        match result {
            Ok(Transferred::All) => self.sent(*sending),
            Ok(Transferred::Nothing) => {
                if sending.held.consumer.is_none() {
                    self.outbox.write(&Reply::GotNothing);
                }
                self.settle_deliveries(vec![sending.held], Settlement::Requeue);
            }
            // Do not return an error, because the channel must still process the commands that arrived before the
            // connection was lost.
            Err(TransferError::Closed) => {
                self.unsettled.add_interrupted();
                let cause = RequeueCause::ChannelClose;
                let unsettled = self.unsettled.total();
                self.settle_deliveries(vec![sending.held], Settlement::Abandon { cause, unsettled });
            }
            Err(error) => {
                self.outbox.discard();
                self.settle_deliveries(vec![sending.held], Settlement::Requeue);
                return Err(match error {
                    TransferError::Load(error @ Error::Unauthenticated(_)) => error.into(),
                    error => Failure::new(Code::ConnectionForced, error.to_string()),
                });
            }
        }
        Ok(())
    }
}
