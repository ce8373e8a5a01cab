//! Golden-file tests for users and the resources that they own.

use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, check_log, message, orders};

/// Returns a log that creates, updates and removes users and console sessions.
fn users_log() -> Vec<(u64, Vec<Command>)> {
    let put = |user: &str, when: PutUserWhen| PutUser { user: user.into(), when: when.into(), ..PutUser::default() };
    let permission = |read: &str| Permission {
        configure: "^own-".into(),
        write: ".*".into(),
        read: read.into(),
        ..Default::default()
    };
    let root = PutUser { password_hash: Some("$argon2id$1".into()), ..put("root", PutUserWhen::First) };
    let reader = PutUser { permission: Some(permission("orders")), ..put("reader", PutUserWhen::New) };
    let other = PutUser { administrator: Some(true), ..put("other", PutUserWhen::New) };
    let changed = PutUser {
        password_hash: Some("$argon2id$2".into()),
        permission: Some(permission("")),
        ..put("reader", PutUserWhen::Existing)
    };
    let open = |id: &str| {
        Command::OpenConsoleSession(Box::new(ConsoleSession {
            id: id.into(),
            user: "root".into(),
            credentials: CredentialsVersion { created_at_ms: START_MS, passwords: 1, auth_methods: None },
            method: "token".into(),
            token_key: vec![7],
            address: "192.0.2.1".into(),
            created_at_ms: START_MS,
            used_at_ms: START_MS,
            idle_timeout_ms: 1000,
            lifetime_ms: 5000,
        }))
    };
    let touch =
        Command::TouchConsoleSessions(TouchConsoleSessions { used_at_ms: [("a".to_owned(), START_MS + 2)].into() });
    let end = Command::EndConsoleSessions(EndConsoleSessions { ids: vec!["b".into()], user: "reader".into() });
    vec![
        (START_MS, vec![Command::PutUser(root), Command::PutUser(reader), Command::PutUser(other)]),
        (START_MS + 1, vec![Command::PutUser(changed), Command::RemoveUser(RemoveUser { user: "other".into() })]),
        (START_MS + 2, vec![open("a"), open("b"), touch, end]),
    ]
}

#[test]
fn users_match_the_recorded_files() {
    check_log("users", users_log());
    let machine = Machine::open(&golden::rows("users")).unwrap();
    let users: Vec<_> = machine.users(None, 10).into_iter().map(|user| (user.name, user.administrator)).collect();
    assert_eq!(users, [("reader".to_owned(), false), ("root".to_owned(), true)]);
}

/// Returns a log in which a user declares one resource of each kind.
fn owners_log() -> Vec<(u64, Vec<Command>)> {
    let permission = Permission { write: ".*".into(), recall: "own-.*".into(), ..Permission::default() };
    let auth_methods = AuthMethods { token: true, ..AuthMethods::default() };
    let user = |name: &str, when: PutUserWhen| PutUser { user: name.into(), when: when.into(), ..PutUser::default() };
    let ann =
        PutUser { permission: Some(permission), auth_methods: Some(auth_methods), ..user("ann", PutUserWhen::New) };
    let settings = QueueSettings { lease_timeout_ms: 30_000, ..QueueSettings::default() };
    let declare = DeclareQueue { queue: orders(), settings, ..DeclareQueue::default() };
    let exchange = DeclareExchange { exchange: "events".into(), ..DeclareExchange::default() };
    let binding = Binding { exchange: "events".into(), destination: orders(), ..Binding::default() };
    let recurrence = Recurrence { pattern: Some(Pattern::Interval(Interval { every_ms: 1000, anchor_ms: START_MS })) };
    let definition =
        ScheduleDefinition { recurrence, message: message("tick"), misfire_after_ms: 60_000, ..Default::default() };
    let schedule = DeclareSchedule { schedule: "tick".into(), definition, ..DeclareSchedule::default() };
    let attach = Attach {
        queue: orders(),
        consumer_id: "worker".into(),
        credit: 1,
        session_timeout_ms: 60_000,
        attachment: 1,
        ..Attach::default()
    };
    let producer = ProducerSequence { producer_id: "p".into(), sequence: 1, ..Default::default() };
    let publish = Publish { messages: vec![message("first"), message("second")], producer: Some(producer) };
    let by = |command: Command| command.with_digest().scoped_to_user("ann");
    vec![
        (START_MS, vec![Command::PutUser(user("root", PutUserWhen::First)), Command::PutUser(ann)]),
        (
            START_MS + 1,
            vec![
                by(Command::DeclareQueue(declare)),
                by(Command::DeclareExchange(exchange)),
                Command::Bind(binding),
                by(Command::DeclareSchedule(Box::new(schedule))),
            ],
        ),
        (START_MS + 2, vec![by(Command::Publish(publish)), by(Command::Attach(attach))]),
    ]
}

#[test]
fn owned_resources_match_the_recorded_files() {
    check_log("owners", owners_log());
    let mut store = golden::rows("owners");
    let mut machine = Machine::open(&store).unwrap();
    let owners = [
        machine.queue("orders").unwrap().owner,
        machine.exchange("events").unwrap().owner,
        machine.schedule("tick", 0).unwrap().owner,
    ];
    assert_eq!(owners, ["ann", "ann", "ann"].map(str::to_owned));
    let ann = machine.user("ann").unwrap();
    assert_eq!(ann.permission.recall, "own-.*");
    assert_eq!(ann.auth_methods, Some(AuthMethods { password: false, token: true, certificate: false }));
    let remove = Command::RemoveUser(RemoveUser { user: "ann".into() });
    let removed = machine.apply(&mut store, START_MS + 3, vec![remove]).unwrap().replies;
    assert_eq!(removed, [Reply::UserRemoved { queues: 1, exchanges: 1, schedules: 1 }]);
    let release = || vec![Command::Release(Release::default())];
    machine.apply(&mut store, START_MS + 4, release()).unwrap();
    assert_eq!(machine.queue("orders").unwrap().counts.leased, 0, "the removed user's leases must be requeued");
}

#[test]
fn suspensions_match_the_recorded_files() {
    let push = PushSettings { url: "https://example.com/".into(), take_ownership: true, ..PushSettings::default() };
    let settings = QueueSettings { push: Some(Box::new(push)), ..QueueSettings::default() };
    let update = UpdateQueue { queue: "orders".into(), settings, fields: vec!["push".into()] };
    let suspend = |kind: WorkKind, name: &str, id| {
        let owner = Owner { name: "ann".into(), id };
        let suspension = Some(Suspension::PermissionLost.into());
        Command::SetSuspension(SetSuspension { kind: kind.into(), name: name.into(), owner, suspension })
    };
    let commands = vec![
        Command::UpdateQueue(update).scoped_to_user("ann").with_owner_id(7),
        suspend(WorkKind::Push, "orders", 7),
        suspend(WorkKind::Schedule, "tick", 0),
    ];
    let mut log = owners_log();
    log.push((START_MS + 3, commands));
    check_log("suspensions", log);
    let machine = Machine::open(&golden::rows("suspensions")).unwrap();
    assert_eq!(machine.queue("orders").unwrap().push_suspension, Some(Suspension::PermissionLost));
    assert_eq!(machine.schedule("tick", 0).unwrap().suspension, Some(Suspension::PermissionLost));
}

#[test]
fn a_reused_name_gets_a_new_id_even_within_one_millisecond() {
    let mut store = MemoryStore::default();
    let mut id_after = |commands| {
        let mut machine = Machine::open(&store).unwrap();
        machine.apply(&mut store, START_MS, commands).unwrap();
        machine.user("ann").unwrap().id
    };
    let put = |name: &str, when: PutUserWhen| {
        Command::PutUser(PutUser { user: name.into(), when: when.into(), ..PutUser::default() })
    };
    let first = id_after(vec![put("root", PutUserWhen::First), put("ann", PutUserWhen::New)]);
    assert_eq!(id_after(vec![put("ann", PutUserWhen::Existing)]), first);
    let remove = Command::RemoveUser(RemoveUser { user: "ann".into() });
    assert!(id_after(vec![remove, put("ann", PutUserWhen::New)]) > first);
}

#[test]
fn external_users_match_the_recorded_files() {
    let sync = |subject: &str, user: &str, view: &str, administrator| {
        Command::SyncExternalUser(SyncExternalUser {
            identity: ExternalIdentity { issuer: "https://id.example".into(), subject: subject.into() },
            user: user.into(),
            administrator,
            permissions: [("default".to_owned(), Permission { view: view.into(), ..Permission::default() })].into(),
        })
    };
    let root = PutUser { user: "root".into(), when: PutUserWhen::First.into(), ..PutUser::default() };
    let log = vec![
        (START_MS, vec![Command::PutUser(root), sync("1", "ada", "orders", false), sync("2", "bob", ".*", false)]),
        (START_MS + 1, vec![sync("1", "renamed", ".*", true), sync("2", "bob", "", false)]),
    ];
    check_log("external_users", log);
}
