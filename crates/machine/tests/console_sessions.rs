//! Tests what ends a console session.

use dwell_machine::limits::CONSOLE_SESSIONS_MAX;
use dwell_machine::*;

/// A machine in which `root` and `ada` each have a session with their name as its ID.
struct Node {
    machine: Machine,
    store: MemoryStore,
    now_ms: u64,
}

impl Node {
    fn new() -> Node {
        let store = MemoryStore::default();
        let mut node = Node { machine: Machine::open(&store).unwrap(), store, now_ms: 1000 };
        for user in ["root", "ada"] {
            node.run(Command::PutUser(PutUser { user: user.into(), ..Default::default() }));
            node.run(node.login(user, user));
        }
        node
    }

    fn run(&mut self, command: Command) -> Reply {
        self.machine.apply(&mut self.store, self.now_ms, vec![command]).unwrap().replies.remove(0)
    }

    fn login(&self, user: &str, id: &str) -> Command {
        Command::OpenConsoleSession(Box::new(ConsoleSession {
            id: id.into(),
            user: user.into(),
            credentials: self.machine.user(user).unwrap().credentials_version(),
            created_at_ms: self.now_ms,
            idle_timeout_ms: 100,
            lifetime_ms: 250,
            ..Default::default()
        }))
    }

    fn touch(&mut self, id: &str) {
        self.run(Command::TouchConsoleSessions(TouchConsoleSessions {
            used_at_ms: [(id.to_owned(), self.now_ms)].into(),
        }));
    }

    fn ids(&self) -> Vec<String> {
        let stored = Machine::open(&self.store).unwrap().console_sessions();
        assert_eq!(stored, self.machine.console_sessions());
        stored.keys().cloned().collect()
    }
}

fn ada() -> PutUser {
    PutUser { user: "ada".into(), when: PutUserWhen::Existing.into(), ..Default::default() }
}

#[test]
fn changing_credentials_ends_sessions_and_logins_in_flight() {
    let token_only = AuthMethods { token: true, ..Default::default() };
    let changes = [
        vec![Command::PutUser(PutUser { password_hash: Some("new".into()), ..ada() })],
        vec![Command::PutUser(PutUser { auth_methods: Some(token_only), ..ada() })],
        vec![
            Command::RemoveUser(RemoveUser { user: "ada".into() }),
            Command::PutUser(PutUser { when: PutUserWhen::New.into(), ..ada() }),
        ],
    ];
    for commands in changes {
        let mut node = Node::new();
        let in_flight = node.login("ada", "late");
        node.now_ms += 1;
        for command in commands.into_iter().chain([in_flight]) {
            node.run(command);
        }
        assert_eq!(node.ids(), ["root"]);
    }
}

#[test]
fn changing_permissions_keeps_sessions() {
    let mut node = Node::new();
    let permission = Some(Permission { read: ".*".into(), ..Default::default() });
    node.run(Command::PutUser(PutUser { permission, ..ada() }));
    assert_eq!(node.ids(), ["ada", "root"]);
}

#[test]
fn activity_extends_a_session_up_to_its_lifetime() {
    let mut node = Node::new();
    for (now_ms, expires_at_ms) in [(1090, 1190), (1180, 1250)] {
        node.now_ms = now_ms;
        node.touch("ada");
        assert_eq!(node.machine.console_sessions()["ada"].expires_at_ms(), expires_at_ms);
    }
    node.run(node.login("ada", "new"));
    assert_eq!(node.ids(), ["ada", "new"], "a login removes expired sessions");
}

#[test]
fn activity_does_not_revive_an_ended_session() {
    for (ids, user) in [(vec!["ada".to_owned()], ""), (vec![], "ada")] {
        let mut node = Node::new();
        let reply = node.run(Command::EndConsoleSessions(EndConsoleSessions { ids, user: user.into() }));
        assert_eq!(reply, Reply::ConsoleSessionsEnded { count: 1 });
        node.now_ms += 1;
        node.touch("ada");
        assert_eq!(node.ids(), ["root"]);
    }
}

#[test]
fn one_user_cannot_evict_the_session_of_another() {
    let mut node = Node::new();
    node.now_ms += 1;
    for number in 0..CONSOLE_SESSIONS_MAX {
        node.run(node.login("ada", &number.to_string()));
    }
    assert_eq!(node.ids().len(), CONSOLE_SESSIONS_MAX);
    assert!(node.machine.console_sessions().contains_key("root"));
}

#[test]
fn setting_cluster_time_back_ends_all_sessions() {
    let mut node = Node::new();
    node.run(Command::SetClusterTime(SetClusterTime { at_ms: 500, expected_now_ms: 1000, expected_epoch: 0 }));
    assert!(node.ids().is_empty());
}

#[test]
fn a_restore_ends_all_sessions() {
    let mut store = Node::new().store;
    rebootstrap(&mut store, COMMAND_FORMAT, 0, 8, [1].into(), &Default::default()).unwrap();
    assert!(Machine::open(&store).unwrap().console_sessions().is_empty());
}

#[test]
fn an_accepted_loss_ends_all_sessions() {
    let mut node = Node::new();
    node.run(Command::AdvanceIds(AdvanceIds { term: 2, loss_accepted_in_term: Some(1), ..AdvanceIds::default() }));
    assert!(node.ids().is_empty());
}
