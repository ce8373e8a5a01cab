//! Tests the namespace catalog against a reference model, and checks the catalog's limits.
//!
//! `PROPTEST_CASES` sets the number of cases.

mod external_users;
mod reference;

use dwell_machine::limits::{DRAINING_MAX, NAMESPACE_PERMISSIONS_MAX, NAMESPACES_MAX};
use dwell_machine::*;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use reference::Reference;

const USERS: [&str; 2] = ["ann", "bob"];

/// A test state machine. Like a new Raft group, it starts without a cluster ID.
struct Node {
    store: MemoryStore,
    machine: Machine,
}

impl Node {
    fn new() -> Node {
        let store = MemoryStore::default();
        Node { machine: Machine::open(&store).unwrap(), store }
    }

    fn run(&mut self, command: Command) -> Reply {
        self.machine.apply(&mut self.store, 1, vec![command]).unwrap().replies.remove(0)
    }

    fn add_user(&mut self, user: &str) {
        assert_eq!(self.run(Command::PutUser(PutUser { user: user.into(), ..PutUser::default() })), Reply::Done);
    }

    fn reopen(&mut self) {
        self.machine = Machine::open(&self.store).unwrap();
    }
}

fn creation(name: &str, replicas: u32, zones: &[&str], nodes: &[u64]) -> CreateNamespace {
    let bootstrap_node =
        |node_id: &u64| BootstrapNode { node_id: *node_id, peer_address: "p".into(), client_address: "c".into() };
    let zones = zones.iter().map(|zone| zone.to_string()).collect();
    let bootstrap_nodes = nodes.iter().map(bootstrap_node).collect();
    CreateNamespace {
        partitions: Vec::new(),
        name: name.into(),
        replicas,
        zones,
        quotas: Quotas { queues: 7, ..Quotas::default() },
        bootstrap_nodes,
        origin: 0,
        creator: String::new(),
    }
}

fn create(name: &str) -> Command {
    Command::CreateNamespace(creation(name, 1, &[], &[1]))
}

fn create_as(creator: &str, name: &str) -> Command {
    Command::CreateNamespace(CreateNamespace { creator: creator.into(), ..creation(name, 1, &[], &[1]) })
}

fn delete(name: &str) -> Command {
    Command::DeleteNamespace(DeleteNamespace { name: name.into() })
}

fn permit(user: &str, namespace: &str, read: &str) -> Command {
    let permission = Some(Permission { read: read.into(), ..Permission::default() });
    let user = user.into();
    let namespace = namespace.into();
    let when = PutUserWhen::Existing.into();
    Command::PutUser(PutUser { user, namespace, when, permission, ..PutUser::default() })
}

#[derive(Debug, Clone)]
enum Step {
    Run(Box<Command>),
    /// Moves the `nth` Raft group to `nodes`, or completes the move in progress if `nodes` is `None`. To simulate a
    /// stale request, `behind` is subtracted from the current placement epoch.
    Place {
        nth: u64,
        behind: u64,
        nodes: Option<Vec<u64>>,
    },
    Reopen,
    Restore,
}

fn commands() -> impl Strategy<Value = Command> {
    let name = || select(&["a", "b", "c", "default"][..]);
    let replicas = || select(&[1, 3, 3, 3, 4, 5][..]);
    let zones = subsequence(&["east", "west"][..], 0..=2).prop_shuffle();
    let quotas = prop::array::uniform4(option::of(0..2_u64));
    prop_oneof![
        4 => (name(), replicas(), zones, nodes()).prop_map(|(name, replicas, zones, nodes)| {
            Command::CreateNamespace(creation(name, replicas, &zones, &nodes))
        }),
        2 => (name(), option::of(replicas()), quotas).prop_map(|(name, replicas, quotas)| {
            let [queues_max, messages_max, bytes_max, connections_max] = quotas;
            let name = name.into();
            Command::UpdateNamespace(UpdateNamespace { name, replicas, queues_max, messages_max, bytes_max, connections_max })
        }),
        1 => name().prop_map(delete),
        3 => (2..6_u64).prop_map(|group_id| Command::FinishDeletion(FinishDeletion { group_id })),
        1 => (1..4_u64, any::<bool>()).prop_map(|(node_id, cancel)| Command::DrainNode(DrainNode { node_id, cancel })),
        3 => (select(&USERS[..]), name(), select(&["", "x", "y"][..])).prop_map(|(user, name, read)| permit(user, name, read)),
    ]
}

fn nodes() -> impl Strategy<Value = Vec<u64>> {
    subsequence(&[1_u64, 2, 3, 4, 5][..], 1..=4).prop_shuffle()
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let place = (0..5_u64, select(&[0_u64, 0, 0, 1][..]), option::weighted(0.7, nodes()));
    let step = prop_oneof![
        24 => commands().prop_map(|command| Step::Run(Box::new(command))),
        16 => place.prop_map(|(nth, behind, nodes)| Step::Place { nth, behind, nodes }),
        4 => Just(Step::Reopen),
        1 => Just(Step::Restore),
    ];
    prop::collection::vec(step, 1..60)
}

fn take(step: Step, now_ms: u64, node: &mut Node, reference: &mut Reference) {
    let command = match step {
        Step::Run(command) => *command,
        Step::Place { nth, behind, nodes } => {
            let group_id = 2 + nth % (reference.made + 1);
            let epoch = reference.by_group_id(group_id).map_or(0, |known| known.epoch).wrapping_sub(behind);
            match nodes {
                Some(nodes) => Command::PlaceNamespace(PlaceNamespace { group_id, epoch, nodes }),
                None => Command::SettleNamespace(SettleNamespace { group_id, epoch }),
            }
        }
        Step::Reopen => return node.reopen(),
        Step::Restore => {
            rebootstrap(&mut node.store, COMMAND_FORMAT, 0, 9, [1].into(), &[].into()).unwrap();
            reference.restore();
            return node.reopen();
        }
    };
    let (reply, effects) = reference.apply(now_ms, &command);
    let (stamp, commands) = Batch::decode(Batch::encode(now_ms, [command])).unwrap();
    let applied = node.machine.apply(&mut node.store, stamp, commands).unwrap();
    assert_eq!((applied.replies, applied.effects), (vec![reply], effects));
}

fn compare(machine: &Machine, reference: &Reference) {
    let catalog = machine.catalog();
    let listed: Vec<&NamespaceRecord> = catalog.namespaces().map(AsRef::as_ref).collect();
    assert_eq!(listed, reference.namespaces.values().collect::<Vec<_>>());
    assert!(catalog.deleting().map(|known| (&known.name, &known.group_id)).eq(&reference.deleting));
    assert!(catalog.draining().eq(reference.draining.iter().copied()));
    for group_id in 0..reference.made + 4 {
        let known = reference.by_group_id(group_id);
        assert_eq!(catalog.by_group_id(group_id).map(AsRef::as_ref), known);
        assert_eq!(catalog.is_deleted(group_id), known.is_none() && (2..2 + reference.made).contains(&group_id));
    }
    let mut permissions = Vec::new();
    for user in machine.users(None, USERS.len()) {
        let default = Some(("default".to_owned(), user.permission)).filter(|(_, may)| !may.read.is_empty());
        let all = user.namespaces.into_iter().chain(default);
        permissions.extend(all.map(|(namespace, may)| ((user.name.clone(), namespace), may.read)));
    }
    permissions.sort();
    assert_eq!(permissions, reference.permissions.clone().into_iter().collect::<Vec<_>>());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_catalog_matches_the_model(steps in steps()) {
        let mut node = Node::new();
        let mut reference = Reference::default();
        USERS.into_iter().for_each(|user| node.add_user(user));
        for (now_ms, step) in (1000..).zip(steps) {
            take(step, now_ms, &mut node, &mut reference);
            compare(&node.machine, &reference);
        }
    }
}

#[test]
fn namespaces_are_limited_to_1000_and_deletion_frees_a_slot() {
    let mut node = Node::new();
    for number in 0..NAMESPACES_MAX {
        assert!(matches!(node.run(create(&number.to_string())), Reply::Namespace { created: true, .. }));
    }
    node.reopen();
    assert_eq!(node.run(create("more")), Reply::Refused(Refusal::TooManyNamespaces { limit: 1000 }));
    assert!(matches!(node.run(create("7")), Reply::Namespace { created: false, .. }));
    node.run(delete("7"));
    assert_eq!(node.run(create("more")), Reply::Refused(Refusal::TooManyNamespaces { limit: 1000 }));
    node.run(Command::FinishDeletion(FinishDeletion { group_id: 9 }));
    assert!(matches!(node.run(create("more")), Reply::Namespace { record, created: true } if record.group_id == 1002));
}

#[test]
fn namespace_permissions_are_limited_across_all_users() {
    const NAMESPACES: usize = 20;
    let mut node = Node::new();
    for namespace in 0..NAMESPACES {
        node.run(create(&namespace.to_string()));
    }
    for user in (0..NAMESPACE_PERMISSIONS_MAX / NAMESPACES).map(|user| user.to_string()) {
        node.add_user(&user);
        for namespace in 0..NAMESPACES {
            assert_eq!(node.run(permit(&user, &namespace.to_string(), "x")), Reply::Done);
        }
    }
    node.add_user("late");
    let refused = Reply::Refused(Refusal::TooManyPermissions { limit: NAMESPACE_PERMISSIONS_MAX });
    assert_eq!(node.run(permit("late", "0", "x")), refused);
    assert_eq!(node.run(create_as("late", "new")), refused);
    assert!(node.machine.catalog().get("new").is_none());
    for command in
        [permit("late", "default", "x"), permit("0", "0", "y"), permit("0", "0", ""), permit("late", "0", "x")]
    {
        assert_eq!(node.run(command), Reply::Done);
    }
}

#[test]
fn only_the_creator_gets_permissions_in_a_new_namespace() {
    let mut node = Node::new();
    node.add_user("ann");
    node.add_user("bob");

    assert!(matches!(node.run(create_as("ann", "shop")), Reply::Namespace { created: true, .. }));
    assert!(matches!(node.run(create_as("bob", "shop")), Reply::Namespace { created: false, .. }));
    assert!(matches!(node.run(create_as("unknown", "mail")), Reply::Namespace { created: true, .. }));

    node.reopen();
    let users = node.machine.users(None, 10);
    let [ann, bob] = &users[..] else { panic!("{users:?}") };
    assert_eq!(ann.namespaces.len(), 1);
    assert_eq!(ann.namespaces["shop"], Permission::all());
    assert!(bob.namespaces.is_empty());
}

#[test]
fn draining_nodes_are_bounded() {
    let mut node = Node::new();
    let mut drain = |node_id, cancel| node.run(Command::DrainNode(DrainNode { node_id, cancel }));
    assert!((1..=DRAINING_MAX as u64).all(|node_id| drain(node_id, false) == Reply::Done));
    assert_eq!(drain(5000, false), Reply::Refused(Refusal::TooManyDraining { limit: DRAINING_MAX }));
    assert_eq!([drain(1, false), drain(1, true), drain(5000, false)], [Reply::Done, Reply::Done, Reply::Done]);
}

#[test]
fn an_invalid_namespace_is_refused_with_the_field_name() {
    let long: String = "n".repeat(64);
    let many: Vec<u64> = (1..=17).collect();
    let far = BootstrapNode { peer_address: "a".repeat(1025), ..BootstrapNode::default() };
    let mut node = Node::new();
    for (expected, creation) in [
        ("name", creation("", 1, &[], &[1])),
        ("name", creation(&long, 1, &[], &[1])),
        ("name", creation(".a", 1, &[], &[1])),
        ("name", creation("a/b", 1, &[], &[1])),
        ("replicas", creation("a", 0, &[], &[1])),
        ("zones", creation("a", 1, &["z"; 17], &[1])),
        ("zones", creation("a", 1, &[""], &[1])),
        ("bootstrap_nodes", creation("a", 1, &[], &[])),
        ("bootstrap_nodes", creation("a", 3, &[], &[1, 2, 1])),
        ("bootstrap_nodes", creation("a", 5, &[], &many)),
        ("bootstrap_nodes", CreateNamespace { bootstrap_nodes: vec![far], ..creation("a", 1, &[], &[]) }),
    ] {
        let reply = node.run(Command::CreateNamespace(creation));
        assert!(matches!(reply, Reply::Refused(Refusal::BadNamespace { field, .. }) if field == expected), "{reply:?}");
    }
    assert_eq!(node.machine.catalog(), &Catalog::default());
    assert!(matches!(node.run(create(&long[1..])), Reply::Namespace { created: true, .. }));
}
