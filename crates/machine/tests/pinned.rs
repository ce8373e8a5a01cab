//! Tests of commands that are pinned to a queue ID.

use dwell_machine::{
    Attach, Binding, Command, DeclareExchange, DeclareQueue, DeleteQueue, Machine, MemoryStore, MoveMatching, Mutate,
    MutateById, MutateMatching, Mutation, Pinned, ProducerSequence, Publish, PublishMessage, Recall, Receive, Refusal,
    Reply, Unbind,
};
use prost::Message as _;

const RECALL: Option<Mutation> = Some(Mutation::Recall(Recall {}));

struct Node {
    machine: Machine,
    store: MemoryStore,
}

impl Node {
    fn new() -> Node {
        let store = MemoryStore::default();
        let mut node = Node { machine: Machine::open(&store).unwrap(), store };
        node.run(Command::DeclareExchange(DeclareExchange { exchange: "x".into(), ..Default::default() }));
        node
    }

    fn run(&mut self, command: Command) -> Reply {
        self.machine.apply(&mut self.store, 1, vec![command]).unwrap().replies.remove(0)
    }

    /// Replaces the queue with a new one that has one message, and returns its ID.
    fn replace_queue(&mut self) -> u64 {
        self.run(delete());
        self.run(Command::DeclareQueue(DeclareQueue { queue: "q".into(), ..Default::default() }));
        let messages = vec![PublishMessage { routing_key: "q".into(), ..Default::default() }];
        self.run(Command::Publish(Publish { messages, producer: None }));
        self.machine.queue("q").unwrap().id
    }
}

fn delete() -> Command {
    Command::DeleteQueue(DeleteQueue { queue: "q".into(), ..Default::default() })
}

fn not_found() -> Reply {
    Reply::Refused(Refusal::QueueNotFound { queue: "q".into() })
}

fn commands() -> Vec<Command> {
    let binding = Binding { exchange: "x".into(), destination: "q".into(), ..Default::default() };
    let attach = Attach { queue: "q".into(), consumer_id: "c".into(), attachment: 1, ..Default::default() };
    vec![
        delete(),
        Command::Attach(Attach { credit: 1, ..attach.clone() }),
        Command::Attach(Attach { exclusive_owner: true, ..attach }),
        Command::Receive(Receive { queue: "q".into(), messages_max: 1, ..Default::default() }),
        Command::Bind(binding.clone()),
        Command::Unbind(Unbind { binding }),
        Command::Mutate(Mutate { queue: "q".into(), sequences: vec![2], mutation: RECALL, ..Default::default() }),
        Command::MutateById(MutateById { queue: "q".into(), mutation: RECALL, ..Default::default() }),
        Command::MutateMatching(MutateMatching { queue: "q".into(), mutation: RECALL, ..Default::default() }),
        Command::MoveMatching(MoveMatching { queue: "q".into(), to: "other".into(), ..Default::default() }),
    ]
}

#[test]
fn a_pinned_command_does_not_reach_a_new_queue_with_the_same_name() {
    for command in commands() {
        let mut node = Node::new();
        let mut unpinned = Node::new();
        let old = node.replace_queue();
        let new = node.replace_queue();
        assert_eq!((old, new), (unpinned.replace_queue(), unpinned.replace_queue()));
        for id in [0, old] {
            assert_eq!(node.run(command.clone().pinned_to(Some(id))), not_found(), "{command:?}");
        }
        assert_eq!(node.run(command.clone().pinned_to(Some(new))), unpinned.run(command));
    }
}

#[test]
fn every_pinned_command_can_be_decoded() {
    for command in commands() {
        let pinned = Pinned { queue_id: 7, command: Some(command) };
        assert_eq!(Pinned::decode(&pinned.encode_to_vec()[..]).unwrap(), pinned);
    }
}

#[test]
fn an_outdated_pin_keeps_the_producer_in_sequence() {
    let recall = |sequence, queue_id| {
        let producer = Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
        let recall = Mutate { queue: "q".into(), sequences: vec![1], mutation: RECALL, producer, ..Default::default() };
        Command::Mutate(recall).with_digest().pinned_to(Some(queue_id))
    };
    let mut node = Node::new();
    let old = node.replace_queue();
    node.run(recall(1, old));
    let new = node.replace_queue();
    assert!(matches!(node.run(recall(1, old)), Reply::Mutated { duplicate: true, .. }));
    assert_eq!(node.run(recall(2, old)), not_found());
    assert!(matches!(node.run(recall(3, new)), Reply::Mutated { duplicate: false, .. }));
}
