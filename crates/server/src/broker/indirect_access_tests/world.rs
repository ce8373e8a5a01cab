//! Runs operations through authorization, validation and the state machine.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use dwell_machine::{
    Command, ControlSchedule, DeclareQueue, DeleteExchange, DeleteQueue, ExpireNow, Filter, Lease, Machine,
    MemoryStore, MutateMatching, Mutation, Nack, Permission, Policy, PolicySettings, Recall, Receive, Release, Reply,
    ScheduleControl, SetWriteGrants, TimeZoneDatabase, Unbind, UserRecord,
};
use dwell_proto::{DEFAULT_NAMESPACE, v1};

use super::scenario::{Grants, Message, NAMES, Name, Op, QUEUES, Timing, User};
use crate::auth::requirements::{PermissionRule, Requirement};
use crate::auth::{Patterns, Permissions};
use crate::broker::{redeclaration, route_removal, validate};

const START_MS: u64 = 1_800_000_000_000;
const LIMITS: validate::Limits = validate::Limits { body_bytes_max: 1024 };

/// Shared by all cases, because compiling patterns would otherwise take most of the time.
static PATTERNS: LazyLock<Patterns> = LazyLock::new(Patterns::default);

/// A check that is left out, to show that the property notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    NoRecallPattern,
    NoReadOnRouteSource,
    UncheckedRouteRemoval,
}

pub struct World {
    pub machine: Machine,
    pub store: MemoryStore,
    pub now_ms: u64,
    pub grants: Grants,
    root: UserRecord,
    eve: UserRecord,
    flaw: Option<Flaw>,
    leases: Vec<(Name, Lease)>,
    /// The names to which `root` published each message. The index is the message's ID.
    pub published_to: Vec<Vec<Name>>,
    /// Every route that `root` has created, as a source and a destination.
    pub routes: BTreeSet<(Name, Name)>,
}

impl World {
    pub fn new(grants: Grants, flaw: Option<Flaw>) -> World {
        let user = |name: &str, [configure, write, read, recall]: [&[Name]; 4]| UserRecord {
            name: name.into(),
            administrator: name == "root",
            permission: Permission {
                configure: configure.iter().chain(&["schedule"]).copied().collect::<Vec<_>>().join("|"),
                write: write.join("|"),
                read: read.join("|"),
                recall: recall.join("|"),
                ..Permission::default()
            },
            ..UserRecord::default()
        };
        let root = user("root", [NAMES; 4]);
        let eve = user("eve", [&grants.configure, &grants.write, &grants.read, &grants.recall]);
        let patterns = [&root, &eve].map(|user| (user.name.clone(), user.permission.write.clone())).into();
        let store = MemoryStore::default();
        let machine = Machine::open(&store).unwrap();
        let routes = [("x", "x@delayed"), ("x@delayed", "x"), ("y", "y@delayed"), ("y@delayed", "y")].into();
        let leases = Default::default();
        let published_to = Default::default();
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
                content.headers = [("x-delay".into(), "15".into())].into();
                content.properties = vec![0, 0].into();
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

    pub fn record_routes(&mut self, user: User, op: &Op) {
        let (from, to) = match op {
            _ if user == User::Eve => return,
            Op::RecreateQueue(name, settings) | Op::UpdateQueue(name, settings) => (*name, settings.destinations()),
            Op::RecreateExchange { name, alternate, .. } => (*name, Vec::from_iter(*alternate)),
            Op::Bind(from, to) | Op::SetPolicy(from, to) => (*from, vec![*to]),
            _ => return,
        };
        self.routes.extend(to.into_iter().map(|to| (from, to)));
    }

    pub fn run(&mut self, user: User, op: &Op) -> Option<Reply> {
        let now_ms = self.now_ms;
        match op {
            Op::RecreateQueue(name, settings) => {
                let queue = name.to_string();
                let settings = settings.to_proto();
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
                let command = DeleteExchange { exchange: name.to_string(), if_unused: false, if_empty: false };
                let request =
                    v1::DeleteExchangeRequest { exchange: name.to_string(), if_unused: false, if_empty: false };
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
                let dead_letter_exchange = Some(to.to_string());
                let alternate_exchange = Some(to.to_string());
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
                let version = self.machine.schedule(&schedule, 0).map_or(0, |stored| stored.version + 1);
                let request = v1::DeclareScheduleRequest { schedule, definition, version, ..Default::default() };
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
                let request = v1::RecallMatchingRequest { selection: ready_in(name) };
                self.send(user, &request, mutate_ready(name, Mutation::Recall(Recall {})))
            }
            Op::Recall(name) => {
                let selection = Some(v1::Selection { queue: name.to_string(), ..Default::default() });
                let request = v1::RecallMatchingRequest { selection };
                let command = MutateMatching {
                    queue: name.to_string(),
                    mutation: Some(Mutation::Recall(Recall {})),
                    ..Default::default()
                };
                self.send(user, &request, Command::MutateMatching(command))
            }
            Op::Expire(name) => {
                let request = v1::ExpireMatchingRequest { selection: ready_in(name) };
                self.send(user, &request, mutate_ready(name, Mutation::ExpireNow(ExpireNow {})))
            }
            Op::Move(from, None) => {
                let request = v1::RetryMatchingRequest { selection: ready_in(from) };
                self.send(user, &request, mutate_ready(from, Mutation::Retry(dwell_machine::Retry {})))
            }
            Op::Move(from, Some(to)) => {
                let request = v1::MoveMatchingRequest { selection: ready_in(from), to_queue: (*to).into() };
                let (validate::Selected { scope, filter, .. }, to) = validate::moved(request.clone(), now_ms).ok()?;
                let validate::Scope::Queue(queue) = scope else { return None };
                let command = dwell_machine::MoveMatching { queue, filter, to, ..Default::default() };
                self.send(user, &request, Command::MoveMatching(command))
            }
            Op::Wait => {
                self.now_ms += 10;
                Some(self.apply(Command::Release(Release::default())))
            }
        }
    }
}

fn ready_in(queue: &str) -> Option<v1::Selection> {
    let filter = Some(v1::Filter { states: vec![v1::MessageState::Ready.into()], ..Default::default() });
    Some(v1::Selection { queue: queue.into(), filter, ..Default::default() })
}

fn mutate_ready(queue: &str, mutation: Mutation) -> Command {
    let filter = Filter { ready: true, ..Filter::default() };
    let mutation = Some(mutation);
    Command::MutateMatching(MutateMatching { queue: queue.into(), filter, mutation, ..Default::default() })
}
