//! Exports a queue, imports it into a new state machine, and runs the same worker on both.

use bytes::Bytes;
use dwell_machine::*;

use super::broker::Broker;
use super::scenario::Name;
use super::trace::{Event, Message, Run};

/// Returns the runs of the original and of the import. Works on copies, so the broker does not change.
///
/// Returns `None` if a held message is due together with another one with its ID. Whether they conflict then depends on
/// how soon a worker asks, so the original has no single behavior to compare with.
pub fn compare(broker: &Broker, queue: Name) -> Option<Event> {
    let shown = broker.last().shown_in(queue);
    let races = |held: &Message| {
        shown.clone().any(|it| it != held && it.due_ms == held.due_ms && broker.trace.share_id(it, held))
    };
    if shown.clone().filter(|it| it.is_held()).any(races) {
        return None;
    }
    let settings = QueueSettings { messages_max: 0, ..broker.machine.queue(queue)?.settings };
    let mut imported = Node::open(MemoryStore::default(), broker.now_ms);
    imported.apply(Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() }));
    let mut sequences = Vec::new();
    for exported in export(broker, queue) {
        let publish = Publish { messages: vec![exported.to_publish(queue)], producer: None };
        let Reply::Published { results, .. } = imported.apply(Command::Publish(publish)) else { unreachable!() };
        let sequence = match &results[0] {
            PublishResult::Stored { sequence } => *sequence,
            PublishResult::Routed(copies) => copies[0].sequence,
            result => panic!("{result:?}"),
        };
        sequences.push((exported.view.sequence, sequence));
    }
    // An export treats leased messages as if their workers had returned them.
    let mut original = Node::open(broker.store.clone(), broker.now_ms);
    let leases = broker.handlers.iter().filter(|it| it.queue == queue).map(|it| it.lease).collect();
    let nack = Nack { queue: queue.into(), leases, immediate: true, skip_attempt_count: true, ..Nack::default() };
    original.apply(Command::Nack(nack));
    let recalls =
        sequences.iter().map(|&(old, new)| (original.recall(queue, old), imported.recall(queue, new))).collect();
    Some(Event::Transferred { original: original.work(queue), imported: imported.work(queue), recalls })
}

fn export(broker: &Broker, queue: Name) -> Vec<Exported> {
    let mut messages = Vec::new();
    let mut next = Some(Bytes::new());
    while let Some(cursor) = next {
        let page = broker.machine.export(&broker.store, queue, &Filter::default(), &cursor).unwrap().unwrap();
        messages.extend(page.messages.into_iter().filter(|it| it.omission.is_none() && !it.view.state.is_parked()));
        next = page.next;
    }
    messages.sort_by_key(|it| (it.view.due_at_ms, it.view.sequence));
    messages
}

struct Node {
    machine: Machine,
    store: MemoryStore,
    now_ms: u64,
}

impl Node {
    fn open(store: MemoryStore, now_ms: u64) -> Node {
        Node { machine: Machine::open(&store).unwrap(), store, now_ms }
    }

    fn apply(&mut self, command: Command) -> Reply {
        let reply = self.machine.apply(&mut self.store, self.now_ms, vec![command]).unwrap().replies.remove(0);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        reply
    }

    /// Returns what a recall would answer, without changing the node.
    fn recall(&self, queue: Name, sequence: u64) -> MutationOutcome {
        let mutation = Some(Mutation::Recall(Recall {}));
        let recall = Mutate { queue: queue.into(), sequences: vec![sequence], mutation, ..Mutate::default() };
        let reply = Node::open(self.store.clone(), self.now_ms).apply(Command::Mutate(recall));
        let Reply::Mutated { outcomes, .. } = reply else { unreachable!() };
        outcomes[0].1
    }

    /// Acknowledges each message as soon as it is ready, for longer than any delay.
    fn work(mut self, queue: Name) -> Vec<Run> {
        let until_ms = self.now_ms + 10_000;
        let mut runs = Vec::new();
        loop {
            let receive = Receive { queue: queue.into(), messages_max: 1, ..Receive::default() };
            let Reply::Received { deliveries, .. } = self.apply(Command::Receive(receive)) else { unreachable!() };
            if let [Delivery { sequence, token, .. }] = deliveries[..] {
                let view = self.machine.message(&self.store, queue, sequence).unwrap().unwrap();
                let job = view.record.content.correlation_id.parse().unwrap();
                runs.push(Run { at_ms: self.now_ms, job, expires_ms: view.expires_at_ms });
                self.apply(Command::Ack(Ack { queue: queue.into(), leases: vec![Lease { sequence, token }] }));
            } else if let Some(wake_ms) = self.machine.next_wake_ms().filter(|it| *it <= until_ms) {
                self.now_ms = self.now_ms.max(wake_ms);
                self.apply(Command::Release(Release::default()));
            } else {
                runs.sort();
                return runs;
            }
        }
    }
}
