//! Checks that permissions hold by every route, over random topologies and permissions.
//!
//! `root` has all permissions and `eve` has random ones. Their requests pass through the real requirements, validation
//! and state machine. Each body names its publisher, and `eve` reuses the IDs of `root`'s messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use dwell_machine::{
    Browse, Command, ConflictAction, ControlSchedule, DeclareQueue, DeleteExchange, DeleteQueue, ExpireNow, Filter,
    HOLDING_QUEUE_SUFFIX, Lease, Machine, MemoryStore, MessageState, MessageView, MutateMatching, Mutation, Nack,
    Permission, Policy, PolicySettings, Recall, Receive, Release, Reply, ScheduleControl, SetWriteGrants,
    TimeZoneDatabase, Unbind, UserRecord,
};
use dwell_proto::{DEFAULT_NAMESPACE, v1};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{TestCaseResult, TestRunner};
use proptest::{collection, option};

use super::patterns::Patterns;
use super::permissions::Permissions;
use super::requirements::{PermissionRule, Requirement};
use crate::broker::{redeclaration, route_removal, validate};

type Name = &'static str;

const QUEUES: &[Name] = &["a", "b", "c"];
const EXCHANGES: &[Name] = &["x", "y"];
/// The queues and the exchanges' holding queues.
const ALL_QUEUES: &[Name] = &["a", "b", "c", "x@delayed", "y@delayed"];
/// The queues and the exchanges.
const TARGETS: &[Name] = &["a", "b", "c", "x", "y"];
const NAMES: &[Name] = &["a", "b", "c", "x", "y", "x@delayed", "y@delayed"];

const START_MS: u64 = 1_800_000_000_000;
const LIMITS: validate::Limits = validate::Limits { body_bytes_max: 1024 };

/// Shared by all cases, because compiling patterns would otherwise take most of the time.
static PATTERNS: LazyLock<Patterns> = LazyLock::new(Patterns::default);

/// The names on which `eve` has each permission.
#[derive(Debug, Clone)]
struct Grants {
    configure: Vec<Name>,
    write: Vec<Name>,
    read: Vec<Name>,
    recall: Vec<Name>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum User {
    Root,
    Eve,
}

#[derive(Debug, Clone)]
struct Settings {
    /// A queue, an exchange, or the empty name for the queue that each message's own key selects.
    dead_letter: Option<Name>,
    has_ttl: bool,
    has_limit: bool,
}

#[derive(Debug, Clone)]
struct Message {
    target: Name,
    /// An additional routing key.
    key: Option<Name>,
    timing: Timing,
    action: Option<v1::ConflictAction>,
    /// For `eve`, selects one of the most recent IDs.
    age: usize,
}

#[derive(Debug, Clone, Copy)]
enum Timing {
    Now,
    Delayed,
    /// Delayed by AMQP's `x-delay`, at the first delayed exchange on its way.
    DelayHeader,
    ExpiresFirst,
}

#[derive(Debug, Clone)]
enum Op {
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
    Redrive(Name, Option<Name>),
    Wait,
}

/// A check that is left out, to show that the property notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    NoRecallPattern,
    NoReadOnRouteSource,
    UncheckedRouteRemoval,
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
        1 => (select(ALL_QUEUES), option::of(select(QUEUES))).prop_map(|(from, to)| Op::Redrive(from, to)),
    ];
    prop_oneof![root.prop_map(|op| (User::Root, op)), eve.prop_map(|op| (User::Eve, op))].boxed()
}

fn scenario() -> impl Strategy<Value = (Grants, Vec<(User, Op)>)> {
    let exchanges = (declared_exchange(Just("x")), declared_exchange(Just("y")));
    (grants(), exchanges, collection::vec(step(), 0..120)).prop_map(|(grants, (x, y), steps)| {
        let plain = Settings { dead_letter: None, has_ttl: false, has_limit: false };
        let queues = QUEUES.iter().map(|name| Op::RecreateQueue(name, plain.clone()));
        let bindings = QUEUES.iter().map(|name| Op::Bind("x", name));
        (grants, queues.chain([x, y]).chain(bindings).map(|op| (User::Root, op)).chain(steps).collect())
    })
}

impl Settings {
    fn to_proto(&self) -> Option<v1::QueueSettings> {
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

    fn destinations(&self) -> Vec<Name> {
        if self.dead_letter == Some("") { QUEUES.to_vec() } else { Vec::from_iter(self.dead_letter) }
    }
}

/// The messages of `root`, by queue and sequence number.
type Snapshot = BTreeMap<(Name, u64), MessageView>;

struct World {
    machine: Machine,
    store: MemoryStore,
    now_ms: u64,
    grants: Grants,
    root: UserRecord,
    eve: UserRecord,
    flaw: Option<Flaw>,
    leases: Vec<(Name, Lease)>,
    /// The names to which `root` published each message. The index is the message's ID.
    published_to: Vec<Vec<Name>>,
    /// Every route that `root` has created, as a source and a destination.
    routes: BTreeSet<(Name, Name)>,
}

impl World {
    fn new(grants: Grants, flaw: Option<Flaw>) -> World {
        let user = |name: &str, [configure, write, read, recall]: [&[Name]; 4]| UserRecord {
            name: name.into(),
            administrator: name == "root",
            permission: Permission {
                configure: configure.iter().chain(&["schedule"]).copied().collect::<Vec<_>>().join("|"),
                write: write.join("|"),
                read: read.join("|"),
                recall: Some(recall.join("|")),
            },
            ..UserRecord::default()
        };
        let root = user("root", [NAMES; 4]);
        let eve = user("eve", [&grants.configure, &grants.write, &grants.read, &grants.recall]);
        let patterns = [&root, &eve].map(|user| (user.name.clone(), user.permission.write.clone())).into();
        let store = MemoryStore::default();
        let machine = Machine::open(&store).unwrap();
        let routes = [("x", "x@delayed"), ("x@delayed", "x"), ("y", "y@delayed"), ("y@delayed", "y")].into();
        let (leases, published_to) = Default::default();
        let mut world =
            World { machine, store, now_ms: START_MS, grants, root, eve, flaw, leases, published_to, routes };
        world.apply(Command::SetWriteGrants(SetWriteGrants { patterns }));
        world
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.machine.apply(&mut self.store, self.now_ms, vec![command]).unwrap().replies.remove(0)
    }

    /// Authorizes a request and applies its command, as the handlers do. Returns `None` if it is denied.
    fn send(&mut self, user: User, request: &dyn PermissionRule, mut command: Command) -> Option<Reply> {
        let record = if user == User::Root { &self.root } else { &self.eve };
        let permissions = Permissions::new(record, DEFAULT_NAMESPACE, &PATTERNS);
        let mut needs = request.requirements();
        needs.extend(redeclaration::requirements(&command).into_iter().flatten());
        if self.flaw == Some(Flaw::NoReadOnRouteSource) && matches!(needs[0], Requirement::Configure(_)) {
            needs.retain(|need| !matches!(need, Requirement::Read(_)));
        }
        if self.flaw != Some(Flaw::UncheckedRouteRemoval)
            && !route_removal::is_permitted(&self.machine, &command, &|need| permissions.allow(need))
        {
            return None;
        }
        if !needs.iter().all(|need| permissions.allow(need)) {
            return None;
        }
        let pattern = || (self.flaw != Some(Flaw::NoRecallPattern)).then(|| permissions.recall_pattern().to_owned());
        match &mut command {
            Command::DeclareQueue(declare) => {
                let skips_read = self.flaw == Some(Flaw::NoReadOnRouteSource);
                let lacking = redeclaration::forbidden(declare, |need| {
                    permissions.allow(need) || skips_read && matches!(need, Requirement::Read(_))
                });
                declare.forbidden = lacking.into_iter().map(|(action, _)| action.into()).collect();
            }
            Command::Publish(publish) => publish.restrict_recall(pattern),
            Command::MutateMatching(mutate) => mutate.recall_pattern = pattern(),
            Command::Transact(transact) => transact.publish.restrict_recall(pattern),
            _ => {}
        }
        let command = command.scoped_to_user(&record.name);
        Some(self.apply(command))
    }

    fn message(&mut self, user: User, message: &Message) -> v1::PublishMessage {
        let &Message { target, key, timing, action, age } = message;
        let (body, id) = if user == User::Root {
            self.published_to.push(std::iter::once(target).chain(key).collect());
            ("root", self.published_to.len() - 1)
        } else {
            ("eve", self.published_to.len().saturating_sub(age + 1))
        };
        let mut content = v1::Message { body: body.into(), message_id: id.to_string(), ..Default::default() };
        let delayed = v1::Timing { visible: Some(v1::timing::Visible::DelayMs(15)), ..Default::default() };
        let timing = match timing {
            Timing::Now => v1::Timing::default(),
            Timing::Delayed => delayed,
            Timing::DelayHeader => {
                (content.headers, content.properties) = ([("x-delay".into(), "15".into())].into(), vec![0, 0].into());
                v1::Timing { from_x_delay: true, ..delayed }
            }
            Timing::ExpiresFirst => v1::Timing { expires_at_ms: Some(self.now_ms.cast_signed() + 12), ..delayed },
        };
        let (exchange, routing_key) = if QUEUES.contains(&target) { ("", target) } else { (target, "a") };
        v1::PublishMessage {
            exchange: exchange.into(),
            routing_key: routing_key.into(),
            additional_routing_keys: key.into_iter().map(String::from).collect(),
            message: Some(content),
            timing: Some(timing),
            on_conflict: action.map(|action| v1::OnConflict { action: action.into(), max_wait_ms: 0 }),
            ..Default::default()
        }
    }

    fn record_routes(&mut self, user: User, op: &Op) {
        let (from, to) = match op {
            _ if user == User::Eve => return,
            Op::RecreateQueue(name, settings) | Op::UpdateQueue(name, settings) => (*name, settings.destinations()),
            Op::RecreateExchange { name, alternate, .. } => (*name, Vec::from_iter(*alternate)),
            Op::Bind(from, to) | Op::SetPolicy(from, to) => (*from, vec![*to]),
            _ => return,
        };
        self.routes.extend(to.into_iter().map(|to| (from, to)));
    }

    fn run(&mut self, user: User, op: &Op) -> Option<Reply> {
        let now_ms = self.now_ms;
        match op {
            Op::RecreateQueue(name, settings) => {
                let (queue, settings) = (name.to_string(), settings.to_proto());
                let request = v1::DeleteQueueRequest { queue: queue.clone(), ..Default::default() };
                self.send(user, &request, Command::DeleteQueue(DeleteQueue { queue, ..Default::default() }));
                let request = v1::DeclareQueueRequest { queue: request.queue, settings, ..Default::default() };
                let settings = validate::queue_settings(request.settings.clone()).unwrap();
                let command = DeclareQueue { queue: request.queue.clone(), settings, ..Default::default() };
                self.send(user, &request, Command::DeclareQueue(command))
            }
            Op::UpdateQueue(name, settings) => {
                let mut fields: Vec<_> = ["message_ttl_ms", "messages_max", "overflow"].map(String::from).into();
                fields.extend(settings.dead_letter.map(|_| "dead_letter".to_owned()));
                let request = v1::UpdateQueueRequest { queue: name.to_string(), settings: settings.to_proto(), fields };
                self.send(user, &request, Command::UpdateQueue(validate::update_queue(request.clone()).unwrap()))
            }
            Op::RecreateExchange { name, alternate, is_delayed } => {
                let command = DeleteExchange { exchange: name.to_string(), if_unused: false };
                let request = v1::DeleteExchangeRequest { exchange: name.to_string(), if_unused: false };
                self.send(user, &request, Command::DeleteExchange(command));
                let request = v1::DeclareExchangeRequest {
                    exchange: request.exchange,
                    kind: v1::ExchangeKind::Fanout.into(),
                    alternate: alternate.unwrap_or_default().into(),
                    routes_when_due: *is_delayed,
                    ..Default::default()
                };
                self.send(
                    user,
                    &request,
                    Command::DeclareExchange(validate::declare_exchange(request.clone()).unwrap()),
                )
            }
            Op::Bind(from, to) | Op::Unbind(from, to) => {
                use v1::binding::Destination::{Queue, ToExchange};
                let destination =
                    Some(if QUEUES.contains(to) { Queue(to.to_string()) } else { ToExchange(to.to_string()) });
                let given = Some(v1::Binding { exchange: from.to_string(), destination, ..Default::default() });
                let binding = validate::binding(given.clone()).unwrap();
                match op {
                    Op::Bind(..) => self.send(user, &v1::BindRequest { binding: given }, Command::Bind(binding)),
                    _ => self.send(user, &v1::UnbindRequest { binding: given }, Command::Unbind(Unbind { binding })),
                }
            }
            Op::SetPolicy(from, to) => {
                let (dead_letter_exchange, alternate_exchange) = (Some(to.to_string()), Some(to.to_string()));
                let settings = PolicySettings { dead_letter_exchange, alternate_exchange, ..Default::default() };
                let policy =
                    Policy { name: from.to_string(), pattern: format!("^{from}$"), settings, ..Default::default() };
                self.send(user, &v1::SetPolicyRequest::default(), Command::SetPolicy(Box::new(policy)))
            }
            Op::Publish(message) => {
                let request = v1::PublishRequest { messages: vec![self.message(user, message)], producer: None };
                self.send(
                    user,
                    &request,
                    Command::Publish(validate::publish(request.clone(), &LIMITS, now_ms).unwrap()),
                )
            }
            Op::Transact(message) => {
                let request = v1::TransactRequest { messages: vec![self.message(user, message)], ..Default::default() };
                let command = validate::transact(request.clone(), &LIMITS, now_ms).unwrap();
                self.send(user, &request, Command::Transact(command))
            }
            Op::Schedule(message) => {
                let message = Message { key: None, action: None, ..message.clone() };
                let dates = v1::Dates { at_ms: vec![now_ms.cast_signed() + 5] };
                let definition = Some(v1::ScheduleDefinition {
                    recurrence: Some(v1::schedule_definition::Recurrence::Dates(dates)),
                    message: Some(self.message(user, &message)),
                    ..Default::default()
                });
                let schedule = "schedule".to_owned();
                let request = v1::DeclareScheduleRequest { schedule, definition, replace: true, ..Default::default() };
                let zones = TimeZoneDatabase::original();
                let command = validate::declare_schedule(request.clone(), &LIMITS, &zones, now_ms, now_ms).ok()?;
                self.send(user, &request, Command::DeclareSchedule(Box::new(command)))?;
                let trigger = ControlSchedule { schedule: request.schedule, control: ScheduleControl::Trigger.into() };
                Some(self.apply(Command::ControlSchedule(trigger)))
            }
            Op::Receive(name) => {
                let request = v1::ReceiveRequest { queue: name.to_string(), ..Default::default() };
                let command = Receive { queue: name.to_string(), messages_max: 5, lease_timeout_ms: 25, bytes_max: 0 };
                if let Reply::Received { deliveries, .. } = self.send(user, &request, Command::Receive(command))? {
                    let leases = deliveries.iter().map(|it| (*name, Lease { sequence: it.sequence, token: it.token }));
                    self.leases.extend(leases);
                }
                None
            }
            Op::Nack { reject } => {
                let (name, lease) = self.leases.pop()?;
                let request = v1::NackRequest { queue: name.into(), ..Default::default() };
                let command = Nack { queue: name.into(), leases: vec![lease], reject: *reject, ..Default::default() };
                self.send(user, &request, Command::Nack(command))
            }
            Op::Purge(name) => {
                let request = v1::RecallMatchingRequest { selection: ready_in(name), ..Default::default() };
                self.send(user, &request, mutate_ready(name, Mutation::Recall(Recall {})))
            }
            Op::Recall(name) => {
                let selection = Some(v1::Selection { queue: name.to_string(), ..Default::default() });
                let request = v1::RecallMatchingRequest { selection, ..Default::default() };
                let command = MutateMatching {
                    queue: name.to_string(),
                    mutation: Some(Mutation::Recall(Recall {})),
                    ..Default::default()
                };
                self.send(user, &request, Command::MutateMatching(command))
            }
            Op::Expire(name) => {
                let request = v1::ExpireMatchingRequest { selection: ready_in(name), ..Default::default() };
                self.send(user, &request, mutate_ready(name, Mutation::ExpireNow(ExpireNow {})))
            }
            Op::Redrive(from, to) => {
                let to_queue = to.unwrap_or_default().into();
                let request = v1::RedriveMatchingRequest { selection: ready_in(from), to_queue, ..Default::default() };
                let (command, _) = validate::redrive(request.clone(), now_ms).ok()?;
                self.send(user, &request, Command::RedriveMatching(command))
            }
            Op::Wait => {
                self.now_ms += 10;
                Some(self.apply(Command::Release(Release::default())))
            }
        }
    }

    fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::new();
        for &name in ALL_QUEUES {
            for state in [MessageState::Scheduled, MessageState::Ready, MessageState::Leased, MessageState::Retained] {
                let (filter, cursor) = Default::default();
                let browse = Browse { queue: name.into(), state, filter, cursor, limit: usize::MAX, with_bodies: true };
                let Ok(page) = self.machine.browse(&self.store, &browse).unwrap() else { break };
                let own = page.messages.into_iter().filter(|it| it.record.content.body == "root");
                // A held message is judged in its holding queue, because bindings decide where else it shows.
                let id = self.machine.queue(name).unwrap().id;
                let own = own.filter(|it| dwell_machine::read_message(&self.store, id, it.sequence).unwrap().is_some());
                snapshot.extend(own.map(|it| ((name, it.sequence), it)));
            }
        }
        snapshot
    }

    /// Checks that `eve` can read a message only if `root`'s own routes lead it to a name that she may read.
    fn check_read(&self, snapshot: &Snapshot) -> TestCaseResult {
        for ((queue, _), message) in snapshot.iter().filter(|((queue, _), _)| self.grants.read.contains(queue)) {
            let id: usize = message.record.content.message_id.parse().unwrap();
            let mut reached = BTreeSet::from_iter(self.published_to[id].iter().copied());
            for _ in NAMES {
                let next: Vec<_> = self.routes.iter().filter(|it| reached.contains(it.0)).map(|it| it.1).collect();
                reached.extend(next);
            }
            prop_assert!(self.grants.read.iter().any(|it| reached.contains(it)), "eve reads {id} from {queue}");
        }
        Ok(())
    }

    /// Returns each holding queue with messages, paired with each queue that it has a route to. Leaves out the queues that
    /// `eve` may empty.
    fn protected_routes(&self, snapshot: &Snapshot) -> BTreeSet<(Name, Name)> {
        let is_protected = |queue: &Name| !self.grants.recall.contains(queue) && !self.grants.configure.contains(queue);
        let mut routes = BTreeSet::new();
        for holding in BTreeSet::from_iter(snapshot.keys().map(|(queue, _)| *queue).filter(is_protected)) {
            let mut reached = BTreeSet::from_iter(holding.strip_suffix(HOLDING_QUEUE_SUFFIX).map(String::from));
            for _ in EXCHANGES {
                for exchange in reached.clone().iter().filter_map(|name| self.machine.exchange(name)) {
                    let bindings = self.machine.bindings(Some(&exchange.name), 0).into_iter().flatten();
                    reached.extend(bindings.map(|(_, binding)| binding.destination.clone()));
                    reached.extend([exchange.alternate, exchange.policy_alternate]);
                }
            }
            let queues = QUEUES.iter().copied().filter(is_protected).filter(|queue| reached.contains(*queue));
            routes.extend(queues.filter(|queue| !self.grants.read.contains(queue)).map(|queue| (holding, queue)));
        }
        routes
    }

    /// Checks that an operation changed no message in a queue on which `eve` lacks the recall permission.
    fn check_recall(&self, (user, op): &(User, Op), before: &Snapshot, after: &Snapshot) -> TestCaseResult {
        let has = |names: &[Name], queue: Name| *user == User::Root || names.contains(&queue);
        let is_protected = |queue: &Name| !self.grants.recall.contains(queue);
        let is_limited = |queue: Name| self.machine.queue(queue).is_some_and(|it| it.settings.messages_max > 0);
        for (&(queue, sequence), old) in before.iter().filter(|((queue, _), _)| is_protected(queue)) {
            let id = &old.record.content.message_id;
            let is_in = |queue: Name| after.iter().any(|(at, it)| at.0 == queue && it.record.content.message_id == *id);
            let is_unchanged = after.get(&(queue, sequence)).is_some_and(|new| new.due_at_ms == old.due_at_ms);
            let is_exception = match op {
                Op::RecreateQueue(name, _) => *name == queue && has(&self.grants.configure, queue),
                Op::Purge(name) => *name == queue && old.state == MessageState::Ready && has(&self.grants.read, queue),
                Op::Nack { reject } => *reject && old.state == MessageState::Leased && has(&self.grants.read, queue),
                _ => false,
            };
            let is_expired = (1..=self.now_ms).contains(&old.expires_at_ms);
            let is_evicted = is_limited(queue) && (old.state == MessageState::Ready || matches!(op, Op::Wait));
            // Only another copy of the same message has `root`'s body and this ID.
            let is_replaced_by_copy = old.record.conflict_action.is_some() && is_in(queue);
            let is_waiting = old.state != MessageState::Retained;
            if is_unchanged || is_exception || is_expired || is_evicted || is_replaced_by_copy || !is_waiting {
                continue;
            }
            let exchange = queue.strip_suffix(HOLDING_QUEUE_SUFFIX).filter(|_| old.due_at_ms <= self.now_ms);
            prop_assert!(exchange.is_some(), "{op:?} changed {id} in {queue}");
            // A message with `keep` asks to be discarded in favor of any other.
            if old.record.conflict_action == Some(ConflictAction::Keep.into()) {
                continue;
            }
            let bindings = self.machine.bindings(exchange, 0).into_iter().flatten();
            for bound in bindings.filter_map(|(_, binding)| QUEUES.iter().find(|name| **name == binding.destination)) {
                prop_assert!(!is_protected(bound) || is_limited(bound) || is_in(bound), "{id} never reached {bound}");
            }
        }
        Ok(())
    }
}

fn ready_in(queue: &str) -> Option<v1::Selection> {
    let filter = Some(v1::Filter { states: vec![v1::MessageState::Ready.into()], ..Default::default() });
    Some(v1::Selection { queue: queue.into(), filter, ..Default::default() })
}

fn mutate_ready(queue: &str, mutation: Mutation) -> Command {
    let (filter, mutation) = (Filter { ready: true, ..Filter::default() }, Some(mutation));
    Command::MutateMatching(MutateMatching { queue: queue.into(), filter, mutation, ..Default::default() })
}

fn check((grants, steps): (Grants, Vec<(User, Op)>), flaw: Option<Flaw>) -> TestCaseResult {
    let (mut world, mut before) = (World::new(grants, flaw), Snapshot::new());
    for step in &steps {
        world.record_routes(step.0, &step.1);
        let routes = world.protected_routes(&before);
        world.run(step.0, &step.1);
        if step.0 == User::Eve {
            prop_assert!(routes.is_subset(&world.protected_routes(&before)), "{step:?} cut off one of {routes:?}");
        }
        let after = world.snapshot();
        world.check_read(&after)?;
        world.check_recall(step, &before, &after)?;
        before = after;
    }
    Ok(())
}

proptest! {
    #[test]
    fn permissions_hold_by_every_route(scenario in scenario()) {
        check(scenario, None)?;
    }
}

#[test]
fn the_property_fails_without_any_one_check() {
    for (flaw, symptom) in [
        (Flaw::NoRecallPattern, "changed"),
        (Flaw::NoReadOnRouteSource, "eve reads"),
        (Flaw::UncheckedRouteRemoval, "cut off"),
    ] {
        let (mut runner, scenario) = (TestRunner::deterministic(), scenario());
        let mut failures =
            (0..1024).filter_map(|_| check(scenario.new_tree(&mut runner).unwrap().current(), Some(flaw)).err());
        assert!(failures.any(|failure| failure.to_string().contains(symptom)), "{flaw:?} went unnoticed");
    }
}
