//! Handles acks, nacks and lease extensions received on a consume stream.

use dwell_consensus::proposer::{Batching, PendingReply};
use dwell_machine::{Command, Reply};
use dwell_proto::v1;
use dwell_proto::v1::consume_response::Response as ConsumerResponse;
use futures::future::FutureExt as _;
use tonic::Status;

use super::{ConsumerStream, Done, not_attached};
use crate::broker::error::{Invalid, RequestError};
use crate::broker::executor::accepted;
use crate::broker::handlers::deliveries::leases_of;
use crate::broker::validate;
use crate::status::failure_of;
use crate::telemetry::traces::SettlementSpans;

impl ConsumerStream {
    pub(super) async fn ack(&mut self, number: u32, ack: v1::SettleAck) {
        let batching = self.consumers.get_mut(&number).map(|consumer| consumer.holding.settle(ack.leases.len()));
        let count = ack.leases.len();
        let command = |queue| validate::ack(queue, ack.leases).map(Command::Ack);
        self.settle(number, ack.request_id, count, batching.unwrap_or(Batching::Immediate), command).await;
    }

    pub(super) async fn nack(&mut self, number: u32, nack: v1::SettleNack) {
        let request_id = nack.request_id;
        let count = nack.leases.len();
        let command = |queue| validate::nack(queue, nack).map(Command::Nack);
        self.settle(number, request_id, count, Batching::Immediate, command).await;
    }

    pub(super) async fn extend(&mut self, number: u32, extend: v1::SettleExtend) {
        let count = extend.leases.len();
        let command = |queue| validate::extend(queue, extend.leases, extend.lease_timeout_ms).map(Command::Extend);
        self.settle(number, extend.request_id, count, Batching::Immediate, command).await;
    }

    async fn settle(
        &mut self,
        number: u32,
        request_id: u64,
        leases: usize,
        batching: Batching,
        command: impl FnOnce(String) -> Result<Command, Invalid>,
    ) {
        let command = match self.consumers.get(&number) {
            Some(consumer) => command(consumer.queue.clone()),
            None => Err(not_attached(number)),
        };
        match command {
            Ok(command) => {
                let settling = self.handler.traces.start_settlement(self.handler.executor.group().group_id, &command);
                let pending = self.handler.executor.group().proposer.submit(command, batching).await;
                let settlement = settlement(request_id, pending, settling);
                self.settling_leases += leases;
                self.pending.push(settlement.map(move |outcome| Done::Settled { number, leases, outcome }).boxed());
            }
            Err(error) => {
                let settled = v1::Settled {
                    request_id,
                    refused: Some(failure_of(RequestError::from(error))),
                    ..Default::default()
                };
                self.batch.push(number, ConsumerResponse::Settled(settled));
            }
        }
    }
}

async fn settlement(
    request_id: u64,
    pending: PendingReply,
    settling: Option<Box<SettlementSpans>>,
) -> Result<v1::Settled, Status> {
    let lost = match accepted(pending.wait().await.map_err(RequestError::from)?) {
        Ok(Reply::Settled { lost }) => Ok(leases_of(lost)),
        Ok(_) => return Err(RequestError::UnexpectedReply.into()),
        Err(error) => Err(Status::from(error)),
    };
    if let Some(settling) = settling {
        settling.answered(lost.as_deref());
    }
    match lost {
        Ok(lost) => Ok(v1::Settled { request_id, lost, refused: None }),
        Err(status) => Ok(v1::Settled { request_id, refused: Some(failure_of(status)), ..Default::default() }),
    }
}
