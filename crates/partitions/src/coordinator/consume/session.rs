//! The consumers of one coordinated stream.

use std::collections::{BTreeMap, HashMap};

use dwell_proto::limits::{CREDIT_MAX, EXTRA_CREDIT_MAX, STREAM_CONSUMERS_MAX, STREAM_CREDIT_MAX};
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use dwell_proto::v1::{self, ErrorReason, Failure};
use tokio::time::Instant;
use tonic::Status;

use super::consumer::{Consumer, Phase, fields_of};
use super::outgoing::{Outgoing, Source, tokens_of};
use crate::coordinator::Coordinator;
use crate::coordinator::lanes::Lanes;
use crate::error::{is_uncertain, refuse_if};

/// The number of leases being settled, or of responses waiting for the client, at which no more requests are read.
const BACKLOG_MAX: usize = 10_000;

pub struct Session {
    pub lanes: Lanes<v1::ConsumeRequest, v1::ConsumeResponse>,
    pub outgoing: Outgoing,
    /// The consumers, by their number on the lanes. The client can reuse its own while a partition still answers.
    consumers: BTreeMap<u32, Consumer>,
    /// The numbers on the lanes, by the client's numbers.
    ids: HashMap<u32, u32>,
    last_id: u32,
    /// The number of leases that are being settled.
    settling: usize,
    is_half_closed: bool,
    /// The error of the last consumer, which ends the stream unless another attaches.
    last_failure: Option<Failure>,
    failure: Option<Status>,
}

impl Session {
    pub fn new(coordinator: &Coordinator) -> Session {
        Session {
            lanes: Lanes::new(coordinator.clone()),
            outgoing: Outgoing::new(coordinator.link.clone()),
            consumers: BTreeMap::new(),
            ids: HashMap::new(),
            last_id: 0,
            settling: 0,
            is_half_closed: false,
            last_failure: None,
            failure: None,
        }
    }

    /// Drops the lanes.
    pub fn into_outgoing(self) -> Outgoing {
        self.outgoing
    }

    /// Returns the status of the stream once it must end.
    pub fn end(&mut self) -> Option<Result<(), Status>> {
        if let Some(failure) = self.failure.take() {
            return Some(Err(failure));
        }
        if !self.consumers.is_empty() {
            return None;
        }
        self.last_failure.take().map(|failure| Err(failure.into())).or(self.is_half_closed.then_some(Ok(())))
    }

    pub fn may_read(&self) -> bool {
        let has_room = self.settling < BACKLOG_MAX && self.outgoing.len() < BACKLOG_MAX;
        has_room && !self.is_half_closed && self.consumers.len() < 2 * STREAM_CONSUMERS_MAX
    }

    pub fn fail(&mut self, status: Status) {
        self.failure.get_or_insert(status);
    }

    pub fn on_request(&mut self, request: v1::ConsumeRequest) {
        let number = request.consumer;
        let id = self.ids.get(&number).copied();
        match (request.request, id) {
            (None | Some(Request::Take(_) | Request::Unsent(_)), _) => {
                self.fail(Failure::invalid_field("request", "must not be empty").into())
            }
            (Some(Request::Attach(_)), Some(_)) => {
                self.fail(
                    Failure::invalid_field("consumer", &format!("{number} is already attached to this stream")).into(),
                );
            }
            (Some(Request::Attach(mut attach)), None) => {
                attach.reconnecting |= request.started.is_some_and(|token| token != 0);
                self.attach(number, attach);
            }
            (Some(request), Some(id)) => self.update(id, |session, consumer| session.apply(consumer, request)),
            (Some(mut request), None) => {
                let problem = format!("{number} is not attached to this stream: `attach` it first");
                let failure = Some(Failure::invalid_field("consumer", &problem));
                let response = match fields_of(&mut request) {
                    Some((&mut request_id, _)) => {
                        Response::Settled(v1::Settled { request_id, lost: Vec::new(), refused: failure })
                    }
                    None => Response::Ended(v1::ConsumerEnded { failure }),
                };
                self.outgoing.push(number, response);
            }
        }
    }

    pub fn on_half_close(&mut self) {
        self.is_half_closed = true;
        for id in self.ids.values().copied().collect::<Vec<_>>() {
            self.update(id, |session, consumer| session.apply(consumer, Request::Close(v1::CloseConsumer {})));
        }
    }

    pub fn on_event(&mut self, partition: usize, event: Result<v1::ConsumeResponse, Status>) {
        match event {
            Ok(v1::ConsumeResponse { response: Some(Response::Heartbeat(_)) | None, .. }) => {}
            Ok(v1::ConsumeResponse { response: Some(response), consumer: id }) => {
                self.update(id, |session, consumer| session.on_response(consumer, (id, partition), response));
            }
            Err(status) => {
                let failure = Failure::from(&status);
                for id in self.all_ids() {
                    self.update(id, |session, consumer| session.on_unreachable(consumer, partition, &failure));
                }
            }
        }
    }

    pub fn on_tick(&mut self) {
        for id in self.all_ids() {
            self.update(id, |_, consumer| {
                consumer.expire_settlements(Instant::now(), false);
                if consumer.leaving.is_none() {
                    consumer.attach_missing();
                }
                Ok(())
            });
        }
        if let Some(tokens) = self.outgoing.delayed() {
            self.report_unsent(&tokens, false);
        }
        self.outgoing.keep_alive();
    }

    /// Keeps the deliveries that a disconnect has interrupted on a slow link from using an attempt.
    pub async fn on_disconnect(&mut self) {
        if let Some(tokens) = self.outgoing.interrupted() {
            let awaited = self.report_unsent(&tokens, true);
            self.await_ends(awaited).await;
        }
    }

    /// Detaches all consumers from the partitions, which keep their leases for the client to resume.
    pub async fn detach_all(&mut self) {
        let mut awaited = Vec::new();
        for (id, consumer) in std::mem::take(&mut self.consumers) {
            awaited.extend(self.abandon(id, &consumer).into_iter().map(|partition| (id, partition)));
        }
        self.await_ends(awaited).await;
    }

    /// Tells each partition the first token that has not reached the client, and returns the recipients. Any delivery
    /// that still waits in a lane follows those in `tokens`.
    fn report_unsent(&mut self, tokens: &HashMap<Source, u64>, is_disconnected: bool) -> Vec<Source> {
        let mut reports = Vec::new();
        for (id, consumer) in self.consumers.iter().filter(|(_, consumer)| consumer.leaving.is_none()) {
            for partition in (0..self.lanes.count()).filter(|it| consumer.phases[*it] == Phase::Attached) {
                let next_token = consumer.last_tokens[partition].saturating_add(1);
                reports.push(((*id, partition), tokens.get(&(*id, partition)).copied().unwrap_or(next_token)));
            }
        }

        for &((id, partition), first_token) in &reports {
            self.send(partition, id, Request::Unsent(v1::Unsent { first_token, is_disconnected }));
        }
        reports.into_iter().map(|(source, _)| source).collect()
    }

    async fn await_ends(&mut self, mut awaited: Vec<Source>) {
        while !awaited.is_empty()
            && let Some((partition, event)) = self.lanes.next().await
        {
            match event {
                Ok(v1::ConsumeResponse { response: Some(Response::Ended(_)), consumer }) => {
                    awaited.retain(|it| *it != (consumer, partition));
                }
                Ok(_) => {}
                Err(_) => awaited.retain(|(_, of)| *of != partition),
            }
        }
    }

    fn attach(&mut self, number: u32, attach: v1::Attach) {
        if let Err(failure) = self.check_attach(&attach) {
            return self.report_failure(number, failure);
        }
        self.last_id = self.last_id.wrapping_add(1);
        self.last_failure = None;
        self.ids.insert(number, self.last_id);
        self.consumers.insert(self.last_id, Consumer::new(number, attach, self.lanes.count()));
        self.update(self.last_id, |_, consumer| {
            consumer.attach_missing();
            Ok(())
        });
    }

    fn check_attach(&self, attach: &v1::Attach) -> Result<(), Failure> {
        let refuse_if = |is_used, what| refuse_if(is_used, what).map_err(|status| Failure::from(&status));
        refuse_if(attach.exclusive_owner, "exclusive queues")?;
        refuse_if(attach.exclusive, "exclusive consumers")?;
        refuse_if(attach.priority != 0, "consumer priorities")?;
        if self.ids.len() >= STREAM_CONSUMERS_MAX {
            let problem =
                format!("exceeds the limit of {STREAM_CONSUMERS_MAX} consumers per stream; open another stream");
            return Err(Failure::invalid_field("consumer", &problem));
        }
        self.check_credit("attach.credit", attach.credit, !attach.paused)
    }

    /// Checks the credit of a consumer that is not among `self.consumers`.
    fn check_credit(&self, field: &str, credit: u32, is_used: bool) -> Result<(), Failure> {
        check_count(field, credit)?;
        let others: usize = self.consumers.values().map(|it| it.pull.credit.min(it.attach.credit) as usize).sum();
        let total = others + credit as usize;
        if is_used && total > STREAM_CREDIT_MAX {
            let problem = format!("would raise the stream's total credit to {total}; the limit is {STREAM_CREDIT_MAX}");
            return Err(Failure::invalid_field(field, &problem));
        }
        Ok(())
    }

    /// Applies a client's request to its consumer.
    fn apply(&mut self, consumer: &mut Consumer, request: Request) -> Result<(), Failure> {
        match request {
            Request::Credit(v1::SetCredit { credit, pause, cancel, extra_credit }) => {
                self.check_credit("credit", credit, !pause)?;
                if extra_credit > EXTRA_CREDIT_MAX {
                    return Err(Failure::invalid_field("extra_credit", &format!("must be at most {EXTRA_CREDIT_MAX}")));
                }
                if cancel {
                    consumer.cancel();
                }
                consumer.attach.credit = credit;
                consumer.pull.credit = if pause || consumer.attach.cancelled { 0 } else { credit + extra_credit };
            }
            Request::Demand(v1::Demand { count }) => {
                check_count("demand.count", count)?;
                // The mode is unknown until the first partition answers.
                let demand = consumer.pull.demand.or((!consumer.is_announced).then_some(0));
                consumer.pull.demand = demand.map(|demand| demand.saturating_add(count));
            }
            Request::Close(_) | Request::Detach(_) => {
                self.ids.remove(&consumer.number);
                consumer.pull.credit = 0;
                consumer.broadcast(&request);
                consumer.leaving = Some(request);
            }
            settlement => consumer.settle(settlement, Instant::now()),
        }
        Ok(())
    }

    fn on_response(&mut self, consumer: &mut Consumer, source: Source, response: Response) -> Result<(), Failure> {
        let (_, partition) = source;
        let number = consumer.number;
        match response {
            Response::Attached(attached) => {
                let holds_leases = consumer.holds_unattached();
                consumer.on_attached(partition);
                if !std::mem::replace(&mut consumer.is_announced, true) {
                    consumer.pull.demand = attached.on_demand.then(|| consumer.pull.demand.unwrap_or(0));
                    // The leases in other partitions may be intact, and each of them names those that are not.
                    let resumed = attached.resumed || holds_leases;
                    self.outgoing.push(number, Response::Attached(v1::Attached { resumed, ..attached }));
                    return Ok(());
                }
                self.set_mode(consumer, attached.on_demand);
                if !attached.lost.is_empty() {
                    let reason = v1::RevokeReason::TimedOut.into();
                    self.outgoing.push(number, Response::Revoked(v1::Revoked { leases: attached.lost, reason }));
                }
            }
            Response::Deliveries(deliveries) => {
                consumer.pull.on_deliveries(partition, deliveries.deliveries.len() as u32);
                consumer.last_tokens[partition] =
                    tokens_of(&deliveries).fold(consumer.last_tokens[partition], u64::max);
                if let Err(status) = self.outgoing.push_deliveries(number, source, deliveries) {
                    self.fail(status);
                }
            }
            Response::Pulled(status) => consumer.pull.on_status(partition, status),
            Response::Settled(settled) => consumer.on_settled(settled),
            Response::Revoked(_) => self.outgoing.push(number, response),
            Response::FlowChanged(flow) => self.set_mode(consumer, flow.on_demand),
            Response::Ended(v1::ConsumerEnded { failure: None }) => consumer.phases[partition] = Phase::Ended,
            Response::Ended(v1::ConsumerEnded { failure: Some(failure) }) => {
                return self.on_unreachable(consumer, partition, &failure);
            }
            Response::Heartbeat(_) => {}
        }
        Ok(())
    }

    /// Handles the end of a lane, or of one consumer on it.
    fn on_unreachable(&mut self, consumer: &mut Consumer, partition: usize, failure: &Failure) -> Result<(), Failure> {
        let status = Status::from(failure.clone());
        let is_transient = is_uncertain(&status) || failure.reason() == ErrorReason::Overloaded;
        match consumer.phases[partition] {
            Phase::Unattached | Phase::Ended => Ok(()),
            Phase::Attaching if is_transient => {
                consumer.phases[partition] = Phase::Unattached;
                let is_unreachable = consumer.phases.iter().all(|phase| *phase == Phase::Unattached);
                if is_unreachable { Err(failure.clone()) } else { Ok(()) }
            }
            Phase::Attached if is_transient => {
                consumer.phases[partition] = Phase::Ended;
                self.fail(ErrorReason::Unavailable.status(format!("partition {partition}: {}", failure.message)));
                Ok(())
            }
            Phase::Attaching | Phase::Attached => {
                consumer.phases[partition] = Phase::Ended;
                Err(failure.clone())
            }
        }
    }

    fn set_mode(&mut self, consumer: &mut Consumer, on_demand: bool) {
        // Every partition reports the same change.
        if on_demand != consumer.pull.demand.is_some() {
            consumer.pull.demand = on_demand.then_some(0);
            self.outgoing.push(consumer.number, Response::FlowChanged(v1::FlowChanged { on_demand }));
        }
    }

    /// Changes a consumer, and then sends whatever has become possible. An error of `change` ends the consumer.
    fn update(&mut self, id: u32, change: impl FnOnce(&mut Session, &mut Consumer) -> Result<(), Failure>) {
        let Some(mut consumer) = self.consumers.remove(&id) else { return };
        self.settling -= consumer.settling();
        let changed = change(self, &mut consumer);

        let now = Instant::now();
        let has_left = consumer.leaving.is_some()
            && consumer.phases.iter().all(|phase| matches!(phase, Phase::Ended | Phase::Unattached));
        if changed.is_err() || has_left {
            consumer.expire_settlements(now, true);
        } else if self.failure.is_none() {
            consumer.outbox.extend(consumer.pull.plan(now).into_iter().map(|(to, take)| (to, Request::Take(take))));
        }
        for (partition, request) in consumer.outbox.drain(..) {
            self.send(partition, id, request);
        }
        for settled in consumer.take_settled() {
            self.outgoing.push(consumer.number, Response::Settled(settled));
        }

        if let Err(failure) = changed {
            self.ids.retain(|_, other| *other != id);
            self.abandon(id, &consumer);
            self.report_failure(consumer.number, failure);
        } else if has_left && !consumer.has_settlements() && self.failure.is_none() {
            let is_incomplete = matches!(consumer.leaving, Some(Request::Close(_))) && consumer.holds_unattached();
            let reason = "a partition is unavailable, so its messages return after the session timeout";
            let failure = is_incomplete.then(|| Failure::new(ErrorReason::Unavailable, reason));
            self.outgoing.push(consumer.number, Response::Ended(v1::ConsumerEnded { failure }));
        } else {
            self.settling += consumer.settling();
            self.consumers.insert(id, consumer);
        }
    }

    /// Detaches a consumer from the partitions that still have it, and returns those.
    fn abandon(&mut self, id: u32, consumer: &Consumer) -> Vec<usize> {
        let is_open =
            |phase| matches!(phase, Phase::Attaching) || phase == Phase::Attached && consumer.leaving.is_none();
        let partitions: Vec<_> = (0..self.lanes.count()).filter(|it| is_open(consumer.phases[*it])).collect();
        for partition in &partitions {
            self.send(*partition, id, Request::Detach(v1::DetachConsumer {}));
        }
        partitions
    }

    fn report_failure(&mut self, number: u32, failure: Failure) {
        if self.consumers.is_empty() {
            self.last_failure = Some(failure.clone());
        }
        self.outgoing.push(number, Response::Ended(v1::ConsumerEnded { failure: Some(failure) }));
    }

    /// Sends a request for the consumer with the number `id` on the lanes.
    fn send(&mut self, partition: usize, id: u32, request: Request) {
        // `started` is left out, because the tokens of different partitions are not ordered.
        self.lanes.send(partition, v1::ConsumeRequest { request: Some(request), consumer: id, started: None });
    }

    fn all_ids(&self) -> Vec<u32> {
        self.consumers.keys().copied().collect()
    }
}

fn check_count(field: &str, count: u32) -> Result<(), Failure> {
    if !(1..=CREDIT_MAX).contains(&count) {
        return Err(Failure::invalid_field(field, &format!("must be between 1 and {CREDIT_MAX} (got {count})")));
    }
    Ok(())
}
