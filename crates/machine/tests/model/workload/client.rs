//! A simulated client that tracks replies and turns operations into commands.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::{
    Ack, Applied, Attach, Command, ControlSchedule, DeclareQueue, DeclareSchedule, DeleteExchange, DeleteQueue,
    DeleteSchedule, Demand, Detach, DetachAll, Effect, Extend, Lease, MoveMatching, Mutate, MutateById, MutateMatching,
    Nack, ProducerSequence, Publish, PublishResult, QueueSettings, Receive, Release, Reply, SetCredit, SetWriteGrants,
    Transact, Unbind, UpdateQueue,
};

use super::message::{definition, filter, flood_message, mutation, publish_message};
use super::{
    CONSUMERS, DECLARER, DURABLE_PRODUCER, EXCHANGES, LeasePick, LeasePicks, MessagePick, NewMessage,
    ON_DEMAND_CONSUMER, Op, PRODUCERS, QUEUES, Rights, SCHEDULES, SequencePick,
};

/// A simulated client that builds commands based on earlier replies.
#[derive(Debug, Default)]
pub struct Client {
    open: Vec<(String, Lease)>,
    settled: Vec<(String, Lease)>,
    /// The queue name and sequence number of every message seen, including messages that have since been removed.
    stored: Vec<(String, u64)>,
    /// The ID of the most recently attached stream.
    last_attachment: u64,
    /// The key and stream ID of each consumer, by consumer ID.
    consumers: BTreeMap<String, (u64, u64)>,
    /// The name of the queue that each consumer is attached to, indexed by consumer key.
    queue_of: BTreeMap<u64, String>,
    /// The commands sent, by producer ID and sequence number.
    sent: BTreeMap<(String, u64), Command>,
    /// The last sequence number that each producer used.
    producers: BTreeMap<String, u64>,
}

impl Client {
    /// Resolves an operation to a command, using the client's current state.
    pub fn command(&mut self, op: &Op, clock_ms: u64) -> Command {
        match op {
            Op::Declare { queue, settings, declared_with } => Command::DeclareQueue(DeclareQueue {
                declared_with: (*declared_with).into(),
                queue: QUEUES[*queue].into(),
                settings: valid(settings),
                owner: if *queue == 0 { String::new() } else { DECLARER.into() },
                ..Default::default()
            }),
            Op::Delete { queue, if_empty, if_unused, if_none_waits } => Command::DeleteQueue(DeleteQueue {
                queue: QUEUES[*queue].into(),
                if_empty: *if_empty,
                if_unused: *if_unused,
                if_none_waits: *if_none_waits,
            }),
            Op::Update { queue, settings, fields } => Command::UpdateQueue(UpdateQueue {
                queue: QUEUES[*queue].into(),
                settings: valid(settings),
                // These two settings exclude each other, so they change together.
                fields: fields
                    .iter()
                    .copied()
                    .chain(fields.contains(&"dead_letter").then_some("failed"))
                    .chain(fields.contains(&"failed").then_some("dead_letter"))
                    .map(str::to_owned)
                    .collect(),
            }),
            Op::Publish { messages, producer } => {
                let publish = self.publish(messages, *producer, clock_ms);
                self.numbered(Command::Publish(publish), *producer)
            }
            Op::Transact { acks, messages, producer } => {
                let acks = acks.iter().map(|picks| self.leases(picks));
                let acks: Vec<Ack> = acks.map(|(queue, leases)| Ack { queue, leases }).collect();
                // Mark the leases as settled even though the transaction may be refused.
                acks.iter().for_each(|ack| self.forget(&ack.leases));
                let publish = self.publish(messages, *producer, clock_ms);
                self.numbered(Command::Transact(Transact { acks, publish }), *producer)
            }
            Op::Flood { queue, messages, spread_ms, ttl_ms } => Command::Publish(Publish {
                messages: (0..*messages).map(|number| flood_message(*queue, number, *spread_ms, *ttl_ms)).collect(),
                producer: None,
            }),
            Op::Attach {
                queue,
                consumer,
                credit,
                session_timeout_ms,
                holding,
                priority,
                exclusive,
                exclusive_owner,
                cancelled,
            } => {
                self.last_attachment += 1;
                Command::Attach(Attach {
                    queue: QUEUES[*queue].into(),
                    consumer_id: CONSUMERS[*consumer].into(),
                    credit: *credit,
                    session_timeout_ms: *session_timeout_ms,
                    holding: holding.iter().flat_map(|pick| self.picked(*pick)).map(|(_, lease)| lease).collect(),
                    attachment: self.last_attachment,
                    priority: *priority,
                    exclusive: *exclusive,
                    exclusive_owner: *exclusive_owner,
                    cancelled: *cancelled,
                    supports_demand: *consumer == ON_DEMAND_CONSUMER,
                    ..Default::default()
                })
            }
            Op::Detach { consumer, stale, close, in_order, started } => {
                let (consumer, attachment) = self.session(*consumer, *stale);
                let started = started.map(|back| self.open.iter().rev().nth(back).map_or(0, |(_, lease)| lease.token));
                Command::Detach(Detach { consumer, attachment, close: *close, in_order: *in_order, started, unsent: 0 })
            }
            Op::SetCredit { consumer, stale, credit, cancel } => {
                let (consumer, attachment) = self.session(*consumer, *stale);
                Command::SetCredit(SetCredit { consumer, attachment, credit: *credit, cancel: *cancel })
            }
            Op::Receive { queue, messages_max, lease_timeout_ms } => Command::Receive(Receive {
                queue: QUEUES[*queue].into(),
                messages_max: *messages_max,
                lease_timeout_ms: *lease_timeout_ms,
                bytes_max: u64::from(*messages_max % 3) * 4,
            }),
            Op::Ack { leases } => {
                let (queue, leases) = self.leases(leases);
                self.forget(&leases);
                Command::Ack(Ack { queue, leases })
            }
            Op::Nack { leases, delay_ms, reject, immediate, reason, skip_attempt_count, may_be_running } => {
                let (queue, leases) = self.leases(leases);
                self.forget(&leases);
                let reject = *reject;
                let immediate = *immediate;
                let reason = (*reason).to_owned();
                Command::Nack(Nack {
                    queue,
                    leases,
                    delay_ms: *delay_ms,
                    reject,
                    immediate,
                    error: reason,
                    skip_attempt_count: *skip_attempt_count,
                    may_be_running: *may_be_running,
                    ..Nack::default()
                })
            }
            Op::Extend { leases, lease_timeout_ms } => {
                let (queue, leases) = self.leases(leases);
                Command::Extend(Extend { queue, leases, lease_timeout_ms: *lease_timeout_ms })
            }
            Op::Release => Command::Release(Release::default()),
            Op::DetachAll => Command::DetachAll(DetachAll {}),
            op => self.plan(op, clock_ms),
        }
    }

    /// Builds the command for an operation that manages exchanges, schedules or users, or that requests, mutates
    /// or moves messages.
    fn plan(&mut self, op: &Op, clock_ms: u64) -> Command {
        let queue_name = |queue: &usize| QUEUES[*queue].to_owned();
        let schedule_name = |schedule: &usize| SCHEDULES[*schedule].to_owned();
        match op {
            Op::Demand { stale, count } => {
                let (consumer, attachment) = self.session(ON_DEMAND_CONSUMER, *stale);
                Command::Demand(Demand { consumer, attachment, count: *count })
            }
            Op::DeclareExchange(declare) => Command::DeclareExchange(declare.clone()),
            Op::DeleteExchange { exchange, if_unused } => Command::DeleteExchange(DeleteExchange {
                exchange: EXCHANGES[*exchange].into(),
                if_unused: *if_unused,
                if_empty: false,
            }),
            Op::Bind(binding) => Command::Bind(binding.clone()),
            Op::Unbind(binding) => Command::Unbind(Unbind { binding: binding.clone() }),
            Op::Mutate { messages, mutation: new, rights, producer } => {
                let picked: Vec<(String, u64)> = messages.iter().map(|pick| self.message(*pick)).collect();
                let queue = picked[0].0.clone();
                let sequences = picked.into_iter().map(|(_, sequence)| sequence).collect();
                let number = self.number(*producer);
                let mutation = mutation(*new, clock_ms);
                let mutate = Mutate {
                    queue,
                    sequences,
                    revoke: rights.revoke,
                    mutation,
                    producer: number,
                    recall_pattern: recall_pattern(*rights),
                    ..Default::default()
                };
                self.numbered(Command::Mutate(mutate), *producer)
            }
            Op::MutateById { queue, message_id, after, mutation: new, rights, producer } => {
                let mutate = MutateById {
                    queue: queue_name(queue),
                    message_id: (*message_id).into(),
                    revoke: rights.revoke,
                    after: *after,
                    mutation: mutation(*new, clock_ms),
                    producer: self.number(*producer),
                    recall_pattern: recall_pattern(*rights),
                    ..Default::default()
                };
                self.numbered(Command::MutateById(mutate), *producer)
            }
            Op::MutateMatching { queue, filter: new_filter, mutation: new, rights } => {
                Command::MutateMatching(MutateMatching {
                    queue: queue_name(queue),
                    filter: filter(new_filter, clock_ms),
                    revoke: rights.revoke,
                    cursor: Default::default(),
                    mutation: mutation(*new, clock_ms),
                    recall_pattern: recall_pattern(*rights),
                    ..Default::default()
                })
            }
            Op::Move { queue, to, filter: new_filter } => Command::MoveMatching(MoveMatching {
                queue: queue_name(queue),
                filter: filter(new_filter, clock_ms),
                cursor: Default::default(),
                to: queue_name(to),
                ..Default::default()
            }),
            Op::DeclareSchedule { schedule, definition: new, version } => {
                Command::DeclareSchedule(Box::new(DeclareSchedule {
                    schedule: schedule_name(schedule),
                    definition: definition(new, clock_ms),
                    version: *version,
                    ..Default::default()
                }))
            }
            Op::DeleteSchedule { schedule } => {
                Command::DeleteSchedule(DeleteSchedule { schedule: schedule_name(schedule) })
            }
            Op::ControlSchedule { schedule, control } => {
                let control = (*control).into();
                Command::ControlSchedule(ControlSchedule { schedule: schedule_name(schedule), control })
            }
            Op::Grant(pattern) => Command::SetWriteGrants(SetWriteGrants {
                patterns: [(DECLARER.to_owned(), (*pattern).to_owned())].into(),
            }),
            Op::PutUser(put) => Command::PutUser(put.clone()),
            Op::RemoveUser(remove) => Command::RemoveUser(remove.clone()),
            op => unreachable!("{op:?} is handled by `Client::command`"),
        }
    }

    fn publish(&mut self, messages: &[NewMessage], producer: Option<(usize, SequencePick)>, clock_ms: u64) -> Publish {
        Publish {
            messages: messages.iter().map(|message| publish_message(message, clock_ms)).collect(),
            producer: self.number(producer),
        }
    }

    fn number(&mut self, producer: Option<(usize, SequencePick)>) -> Option<ProducerSequence> {
        producer.map(|(producer, pick)| self.producer_sequence(PRODUCERS[producer], pick))
    }

    /// Adds the request digest to a command, as the server does. About half of the generated retries resend the
    /// original command. The other half send a different command with the same sequence number.
    fn numbered(&mut self, command: Command, pick: Option<(usize, SequencePick)>) -> Command {
        let command = command.with_digest();
        let number = match &command {
            Command::Publish(publish) => publish.producer.clone(),
            Command::Transact(transact) => transact.publish.producer.clone(),
            Command::Mutate(mutate) => mutate.producer.clone(),
            Command::MutateById(mutate) => mutate.producer.clone(),
            _ => None,
        };
        let Some(ProducerSequence { producer_id, sequence, .. }) = number else { return command };
        match pick {
            Some((_, SequencePick::Repeated(back))) if back.is_multiple_of(2) => {
                self.sent.get(&(producer_id, sequence)).cloned().unwrap_or(command)
            }
            Some((_, SequencePick::Next)) => {
                self.sent.insert((producer_id, sequence), command.clone());
                command
            }
            _ => command,
        }
    }

    /// Records the consumers, leases and messages that resulted from applying a log entry.
    pub fn observe(&mut self, commands: &[Command], applied: &Applied) {
        for (command, reply) in commands.iter().zip(&applied.replies) {
            match (command, reply) {
                (Command::Attach(attach), Reply::Attached { consumer, .. }) => {
                    self.consumers.insert(attach.consumer_id.clone(), (*consumer, attach.attachment));
                    self.queue_of.insert(*consumer, attach.queue.clone());
                }
                (Command::Receive(receive), Reply::Received { deliveries, .. }) => {
                    let leases = deliveries.iter().map(|of| Lease { sequence: of.sequence, token: of.token });
                    self.open.extend(leases.map(|lease| (receive.queue.clone(), lease)));
                }
                (Command::Publish(publish), Reply::Published { results, .. }) => self.learn(publish, results),
                (Command::Transact(transact), Reply::Published { results, .. }) => {
                    self.learn(&transact.publish, results);
                }
                _ => {}
            }
        }
        for effect in &applied.effects {
            if let Effect::Deliver { consumer, delivery, .. } = effect {
                let lease = Lease { sequence: delivery.sequence, token: delivery.token };
                let queue = self.queue_of.get(consumer).cloned().unwrap_or_default();
                self.stored.push((queue.clone(), lease.sequence));
                if !self.open.contains(&(queue.clone(), lease)) {
                    self.open.push((queue, lease));
                }
            }
        }
    }

    fn learn(&mut self, publish: &Publish, results: &[PublishResult]) {
        for (message, result) in publish.messages.iter().zip(results) {
            match result {
                PublishResult::Stored { sequence } => self.stored.push((message.routing_key.clone(), *sequence)),
                PublishResult::Routed(copies) => {
                    for copy in copies {
                        self.stored.push((copy.queue.clone(), copy.sequence));
                        // A held message also has a handle in each queue that it will reach.
                        if !QUEUES.contains(&copy.queue.as_str()) {
                            self.stored.extend(QUEUES[..2].iter().map(|queue| ((*queue).to_owned(), copy.sequence)));
                        }
                    }
                }
                PublishResult::Unroutable | PublishResult::Rejected { .. } => {}
            }
        }
    }

    fn message(&self, pick: MessagePick) -> (String, u64) {
        let stored = match pick {
            MessagePick::Stored(back) => self.stored.iter().rev().nth(back).cloned(),
            MessagePick::Forged(sequence) => Some((QUEUES[0].into(), sequence)),
        };
        stored.unwrap_or_else(|| (QUEUES[0].into(), 1))
    }

    fn producer_sequence(&mut self, producer_id: &str, pick: SequencePick) -> ProducerSequence {
        let last = self.producers.entry(producer_id.into()).or_default();
        let sequence = match pick {
            SequencePick::Next => {
                *last += 1;
                *last
            }
            SequencePick::Repeated(back) => last.saturating_sub(back).max(1),
            SequencePick::Gap => *last + 2,
            SequencePick::Zero => 0,
        };
        // If a retry is generated before the producer has sent anything, treat it as the producer's first request.
        *last = (*last).max(if matches!(pick, SequencePick::Gap) { 0 } else { sequence });
        let position = if producer_id == DURABLE_PRODUCER { sequence.to_string() } else { String::new() };
        ProducerSequence { producer_id: producer_id.into(), sequence, position: position.into(), ..Default::default() }
    }

    fn session(&self, consumer: usize, stale: bool) -> (u64, u64) {
        let (key, attachment) = self.consumers.get(CONSUMERS[consumer]).copied().unwrap_or((77, 77));
        (key, if stale { attachment.saturating_sub(1) } else { attachment })
    }

    /// Returns the leases selected by `pick`, each paired with its queue name. The result is never empty.
    fn picked(&self, pick: LeasePick) -> Vec<(String, Lease)> {
        let nth = |leases: &[(String, Lease)], back: usize| {
            let last = leases.len().checked_sub(1)?;
            leases.get(last - back % leases.len()).cloned()
        };
        let (picked, unseen) = match pick {
            LeasePick::Open(back) => (Vec::from_iter(nth(&self.open, back)), Lease { sequence: 1, token: 1 }),
            LeasePick::Settled(back) => (Vec::from_iter(nth(&self.settled, back)), Lease { sequence: 1, token: 1 }),
            LeasePick::Newest(count) => {
                (self.open.iter().rev().take(count).cloned().collect(), Lease { sequence: 1, token: 1 })
            }
            LeasePick::Forged(lease) => (Vec::new(), lease),
        };
        if picked.is_empty() { vec![(QUEUES[0].into(), unseen)] } else { picked }
    }

    fn leases(&self, picks: &LeasePicks) -> (String, Vec<Lease>) {
        let leases: Vec<(String, Lease)> = picks.picks.iter().flat_map(|pick| self.picked(*pick)).collect();
        let queue = picks.queue.map_or_else(|| leases[0].0.clone(), |queue| QUEUES[queue].into());
        (queue, leases.into_iter().map(|(_, lease)| lease).collect())
    }

    fn forget(&mut self, leases: &[Lease]) {
        let leases: BTreeSet<&Lease> = leases.iter().collect();
        let (settled, open) = std::mem::take(&mut self.open).into_iter().partition(|(_, lease)| leases.contains(lease));
        self.open = open;
        self.settled.extend::<Vec<_>>(settled);
    }
}

fn recall_pattern(rights: Rights) -> Option<String> {
    (!rights.may_recall_held).then(|| QUEUES.join("|"))
}

/// Unsets `failed` if the settings have a dead-letter target.
fn valid(settings: &QueueSettings) -> QueueSettings {
    QueueSettings { failed: settings.failed.filter(|_| settings.dead_letter.is_none()), ..settings.clone() }
}
