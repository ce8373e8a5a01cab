//! Generates random permissions and operations.

use dwell_proto::v1;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::{collection, option};

pub type Name = &'static str;

pub const QUEUES: &[Name] = &["a", "b", "c"];
pub const EXCHANGES: &[Name] = &["x", "y"];
/// The queues and the exchanges' holding queues.
pub const ALL_QUEUES: &[Name] = &["a", "b", "c", "x@delayed", "y@delayed"];
/// The queues and the exchanges.
const TARGETS: &[Name] = &["a", "b", "c", "x", "y"];
pub const NAMES: &[Name] = &["a", "b", "c", "x", "y", "x@delayed", "y@delayed"];

/// The names on which `eve` has each permission.
#[derive(Debug, Clone)]
pub struct Grants {
    pub configure: Vec<Name>,
    pub write: Vec<Name>,
    pub read: Vec<Name>,
    pub recall: Vec<Name>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum User {
    Root,
    Eve,
}

#[derive(Debug, Clone)]
pub struct Settings {
    /// A queue, an exchange, or the empty name for the queue that each message's own key selects.
    pub dead_letter: Option<Name>,
    pub has_ttl: bool,
    pub has_limit: bool,
}

#[derive(Debug, Clone)]
pub struct Message {
    pub target: Name,
    /// An additional routing key.
    pub key: Option<Name>,
    pub timing: Timing,
    pub action: Option<v1::ConflictAction>,
    /// For `eve`, selects one of the most recent IDs.
    pub age: usize,
}

#[derive(Debug, Clone, Copy)]
pub enum Timing {
    Now,
    Delayed,
    /// Delayed by AMQP's `x-delay`, at the first delayed exchange on its way.
    DelayHeader,
    ExpiresFirst,
}

#[derive(Debug, Clone)]
pub enum Op {
    RecreateQueue(Name, Settings),
    UpdateQueue(Name, Settings),
    RecreateExchange {
        name: Name,
        alternate: Option<Name>,
        is_delayed: bool,
    },
    Bind(Name, Name),
    Unbind(Name, Name),
    /// Gives a queue a dead-letter exchange, or an exchange an alternate.
    SetPolicy(Name, Name),
    Publish(Message),
    Transact(Message),
    Schedule(Message),
    Receive(Name),
    Nack {
        reject: bool,
    },
    Purge(Name),
    /// Recalls the messages in every state, including those that are held for the queue.
    Recall(Name),
    Expire(Name),
    /// A move to the second queue, or else a retry.
    Move(Name, Option<Name>),
    Wait,
}

fn grants() -> impl Strategy<Value = Grants> {
    let names = |probability| {
        collection::vec(prop::bool::weighted(probability), NAMES.len())
            .prop_map(|has| NAMES.iter().zip(has).filter_map(|(name, has)| has.then_some(*name)).collect::<Vec<_>>())
    };
    (prop_oneof![names(0.7), names(0.3)], names(0.8), names(0.35), names(0.3))
        .prop_map(|(configure, write, read, recall)| Grants { configure, write, read, recall })
}

fn settings() -> impl Strategy<Value = Settings> {
    let dead_letter = option::weighted(0.7, prop_oneof![6 => select(TARGETS), 1 => Just("")]);
    (dead_letter, any::<bool>(), prop::bool::weighted(0.2)).prop_map(|(dead_letter, has_ttl, has_limit)| Settings {
        dead_letter,
        has_ttl,
        has_limit,
    })
}

fn message(actions: &'static [v1::ConflictAction]) -> impl Strategy<Value = Message> {
    use Timing::{DelayHeader, Delayed, ExpiresFirst, Now};
    let timing = select(vec![Now, Now, Delayed, Delayed, DelayHeader, ExpiresFirst]);
    (select(TARGETS), option::weighted(0.2, select(QUEUES)), timing, option::weighted(0.7, select(actions)), 0..2_usize)
        .prop_map(|(target, key, timing, action, age)| Message { target, key, timing, action, age })
}

fn declared_exchange(name: impl Strategy<Value = Name>) -> impl Strategy<Value = Op> {
    (name, option::weighted(0.3, select(EXCHANGES)), any::<bool>())
        .prop_map(|(name, alternate, is_delayed)| Op::RecreateExchange { name, alternate, is_delayed })
}

/// Generates the operations of both users. `root` never recalls, so that only `eve` can be the cause of a change.
fn step() -> impl Strategy<Value = (User, Op)> {
    use v1::ConflictAction::{Keep, Replace, ReplaceBody, ReplaceDueTime};
    let topology = || {
        prop_oneof![
            1 => (select(QUEUES), settings()).prop_map(|(name, settings)| Op::RecreateQueue(name, settings)),
            2 => (select(ALL_QUEUES), settings()).prop_map(|(name, settings)| Op::UpdateQueue(name, settings)),
            1 => declared_exchange(select(EXCHANGES)),
            6 => (select(EXCHANGES), select(TARGETS)).prop_map(|(from, to)| Op::Bind(from, to)),
            1 => (select(EXCHANGES), select(TARGETS)).prop_map(|(from, to)| Op::Unbind(from, to)),
            1 => (select(TARGETS), select(EXCHANGES)).prop_map(|(from, to)| Op::SetPolicy(from, to)),
        ]
    };
    let consume = || {
        prop_oneof![
            select(QUEUES).prop_map(Op::Receive),
            prop::bool::weighted(0.3).prop_map(|reject| Op::Nack { reject })
        ]
    };
    let attack = || message(&[Keep, Replace, ReplaceBody, ReplaceDueTime]);
    let root = prop_oneof![
        2 => topology(),
        5 => message(&[Keep, Replace, Replace]).prop_map(Op::Publish),
        3 => consume(),
        2 => Just(Op::Wait),
    ];
    let eve = prop_oneof![
        8 => topology(),
        2 => (select(EXCHANGES), select(QUEUES)).prop_map(|(from, to)| Op::Unbind(from, to)),
        10 => attack().prop_map(Op::Publish),
        2 => attack().prop_map(Op::Transact),
        2 => attack().prop_map(Op::Schedule),
        1 => consume(),
        1 => select(ALL_QUEUES).prop_map(Op::Purge),
        1 => select(QUEUES).prop_map(Op::Recall),
        1 => select(ALL_QUEUES).prop_map(Op::Expire),
        1 => (select(ALL_QUEUES), option::of(select(QUEUES))).prop_map(|(from, to)| Op::Move(from, to)),
    ];
    prop_oneof![root.prop_map(|op| (User::Root, op)), eve.prop_map(|op| (User::Eve, op))].boxed()
}

pub fn scenario() -> impl Strategy<Value = (Grants, Vec<(User, Op)>)> {
    let exchanges = (declared_exchange(Just("x")), declared_exchange(Just("y")));
    (grants(), exchanges, collection::vec(step(), 0..120)).prop_map(|(grants, (x, y), steps)| {
        let plain = Settings { dead_letter: None, has_ttl: false, has_limit: false };
        let queues = QUEUES.iter().map(|name| Op::RecreateQueue(name, plain.clone()));
        let bindings = QUEUES.iter().map(|name| Op::Bind("x", name));
        (grants, queues.chain([x, y]).chain(bindings).map(|op| (User::Root, op)).chain(steps).collect())
    })
}

impl Settings {
    pub fn to_proto(&self) -> Option<v1::QueueSettings> {
        let dead_letter = self.dead_letter.map(|to| match QUEUES.contains(&to) {
            true => v1::DeadLetter { exchange: String::new(), routing_key: Some(to.into()) },
            false => v1::DeadLetter { exchange: to.into(), routing_key: None },
        });
        Some(v1::QueueSettings {
            dead_letter,
            message_ttl_ms: if self.has_ttl { 5 } else { 0 },
            messages_max: self.has_limit.into(),
            overflow: v1::Overflow::DeadLetterHead.into(),
            ..Default::default()
        })
    }

    pub fn destinations(&self) -> Vec<Name> {
        if self.dead_letter == Some("") { QUEUES.to_vec() } else { Vec::from_iter(self.dead_letter) }
    }
}
