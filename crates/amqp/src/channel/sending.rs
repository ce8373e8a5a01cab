//! Sending deliveries to the client: through the outbox if there is buffer memory, otherwise as a [transfer](crate::transfer).

use dwell_client::{Delivery, Error, Message};
use dwell_flow::{TransferError, Transferred};

use super::Channel;
use super::settling::Verdict;
use crate::codec::Reply;
use crate::delivering;
use crate::failure::{Code, Failure};
use crate::outbox::TransferResult;
use crate::transfer::{self, Announcement, Frames};
use crate::unsettled::Held;

/// A delivery that the client cannot settle yet, because it is still being sent.
#[derive(Debug)]
pub(super) struct Sending {
    pub(super) held: Held,
    no_ack: bool,
}

impl Channel {
    /// Sends a delivery of `consumer`, or of `basic.get`. No transfer may be in progress.
    pub(super) fn send(
        &mut self,
        mut delivery: Delivery,
        announcement: Announcement,
        consumer: Option<u64>,
        no_ack: bool,
    ) {
        let (tag, bytes) = (self.unsettled.next_tag(), transfer::size_of(&delivery));
        let is_buffered = delivery.omitted_bytes == 0 && self.outbox.try_reserve(&self.flow, bytes);
        if is_buffered {
            self.outbox.write(&announcement.reply(delivering::delivered(&delivery, tag)));
            self.outbox.write_content(&delivering::properties(&delivery), &delivery.message.body);
        } else {
            let frames =
                Frames::new(self.around.account.client.clone(), &delivery, announcement, tag, self.outbox.framing());
            self.outbox.start_transfer(self.flow.clone(), bytes, frames);
        }
        // Only the lease is needed from here on.
        (delivery.message, delivery.deaths) = (Message::default(), Vec::new());
        let sending = Sending { held: Held { tag, delivery, consumer }, no_ack };
        if is_buffered {
            self.sent(sending);
        } else {
            self.sending = Some(Box::new(sending));
        }
    }

    fn sent(&mut self, Sending { held, no_ack }: Sending) {
        self.around.metrics.delivered.inc();
        if no_ack {
            self.settling.settle([held.delivery], Verdict::Ack);
        } else {
            self.unsettled.insert(held);
        }
    }

    /// Returns the number of deliveries that count against the channel's prefetch limit.
    pub(super) fn prefetched(&self) -> usize {
        let sending = self.sending.iter().filter(|sending| !sending.no_ack && sending.held.consumer.is_some());
        self.unsettled.of_consumers() + sending.count()
    }

    /// Waits for the transfer in progress, if there is one.
    pub(super) async fn finish_transfer(&mut self) -> Result<(), Failure> {
        if self.sending.is_none() {
            return Ok(());
        }
        let result = self.settling.beside(self.outbox.transferred()).await;
        result.map_or(Ok(()), |result| self.transfer_ended(result))
    }

    /// Records the result of a transfer. An error closes the connection, because a message may be incomplete.
    pub(super) fn transfer_ended(&mut self, result: TransferResult) -> Result<(), Failure> {
        let Some(sending) = self.sending.take() else { return Ok(()) };
        match result {
            Ok(Transferred::All) => self.sent(*sending),
            Ok(Transferred::Nothing) => {
                if sending.held.consumer.is_none() {
                    self.outbox.write(&Reply::GotNothing);
                }
                self.settle_held(vec![sending.held], Verdict::GiveBack(None));
            }
            // The channel still has to process the commands that arrived before the connection broke.
            Err(TransferError::Closed) => self.settle_held(vec![sending.held], Verdict::Retry(None)),
            Err(error) => {
                self.outbox.discard();
                self.settle_held(vec![sending.held], Verdict::GiveBack(None));
                return Err(match error {
                    TransferError::Load(error @ Error::Unauthenticated(_)) => error.into(),
                    error => Failure::new(Code::ConnectionForced, error.to_string()),
                });
            }
        }
        Ok(())
    }
}
