//! What came with version 15: the catalog of namespaces, and permissions for them; and with 16: namespaces that are restored.

use dwell_machine::*;

use crate::{START_MS, apply_all, check_written_log, golden, tables_of};

const QUOTAS: Quotas = Quotas { queues: 10, messages: 1000, bytes: 1 << 20, connections: 5 };

fn log() -> Vec<(u64, Vec<Command>)> {
    let founder = |node_id| Founder {
        node_id,
        peer_address: format!("node-{node_id}:7401"),
        client_address: format!("node-{node_id}:7400"),
    };
    let create = |name: &str| {
        let (zones, founders) = (vec!["east".into(), "west".into()], [2, 1, 3].map(founder).into());
        Command::CreateNamespace(CreateNamespace {
            name: name.into(),
            replicas: 3,
            zones,
            quotas: QUOTAS,
            founders,
            origin: 0,
        })
    };
    let permit = |namespace: &str, when: PutUserWhen| {
        let permission = Some(Permission { read: "orders".into(), ..Permission::default() });
        let (user, namespace, when) = ("ann".into(), namespace.into(), when.into());
        Command::PutUser(PutUser { user, when, permission, namespace, ..PutUser::default() })
    };
    let update = UpdateNamespace {
        name: "shop".into(),
        replicas: Some(5),
        queues_max: Some(0),
        messages_max: Some(2000),
        bytes_max: Some(1 << 30),
        connections_max: Some(6),
    };
    let place =
        |epoch, nodes: [u64; 3]| Command::PlaceNamespace(PlaceNamespace { group_id: 2, epoch, nodes: nodes.into() });
    vec![
        (START_MS, vec![Command::Identify(Identify { cluster_id: 7, holders: vec![1], format: 15 })]),
        (START_MS, vec![create("shop"), create("trial")]),
        (START_MS + 1, vec![permit("shop", PutUserWhen::First), permit("trial", PutUserWhen::Existing)]),
        (START_MS + 2, vec![Command::UpdateNamespace(update), place(0, [2, 1, 4])]),
        (START_MS + 3, vec![Command::SettleNamespace(SettleNamespace { group_id: 2, epoch: 1 })]),
        (START_MS + 4, vec![Command::DrainNode(DrainNode { node_id: 1, cancel: false }), place(1, [2, 5, 4])]),
        (START_MS + 5, vec![Command::DrainNode(DrainNode { node_id: 3, cancel: true })]),
        (START_MS + 6, vec![Command::DeleteNamespace(DeleteNamespace { name: "trial".into() })]),
    ]
}

#[test]
fn namespaces_are_read_and_lead_to_the_rows_of_version_15() {
    check_written_log("log-v15-namespaces.txt", "rows-v15-namespaces.txt", log(), Batch::encode_compact);
    assert!(log().iter().flat_map(|(_, commands)| commands).all(|command| command.format() == 15));
    let machine = Machine::open(&golden::rows("rows-v15-namespaces.txt")).unwrap();
    let (catalog, shop) = (machine.catalog(), machine.catalog().get("shop").unwrap());
    assert_eq!((&shop.nodes[..], &shop.joining[..], &shop.leaving[..]), (&[2, 5, 4][..], &[5][..], &[1][..]));
    assert_eq!((shop.epoch, shop.replicas, shop.quotas.messages), (2, 5, 2000));
    assert!(catalog.is_deleted(3) && catalog.is_draining(1));
    assert_eq!(machine.user("ann").unwrap().namespaces.keys().collect::<Vec<_>>(), ["shop"]);
}

#[test]
fn a_permission_for_default_is_for_older_members_too() {
    let put = |namespace: &str| Command::PutUser(PutUser { namespace: namespace.into(), ..PutUser::default() });
    assert_eq!(["", "default", "shop"].map(|namespace| put(namespace).format()), [3, 3, 15]);
}

#[test]
fn a_cluster_that_has_no_namespaces_has_no_rows_of_them() {
    let adopt = Command::Identify(Identify { cluster_id: 7, holders: vec![1], format: 15 });
    let delete = Command::DeleteNamespace(DeleteNamespace { name: "shop".into() });
    let undrain = Command::DrainNode(DrainNode { node_id: 1, cancel: true });
    let mut store = apply_all(&[Batch::encode(START_MS, [adopt, delete, undrain])]);
    found_anew(&mut store, 8, [1].into(), &[].into()).unwrap();
    assert_eq!(tables_of(&store), [Table::Meta]);
}

#[test]
fn a_restored_namespace_is_read_and_leads_to_the_rows_of_version_16() {
    let restore = |origin| {
        let founders = vec![Founder { node_id: 2, peer_address: "b:1".into(), client_address: "b:2".into() }];
        Command::CreateNamespace(CreateNamespace {
            name: "shop".into(),
            replicas: 3,
            founders,
            origin,
            ..Default::default()
        })
    };
    assert_eq!([restore(0).format(), restore(7).format()], [15, 16]);
    let adopt = Command::Identify(Identify { cluster_id: 7, holders: vec![1], format: 16 });
    let log = vec![(START_MS, vec![adopt]), (START_MS + 1, vec![restore(7)])];
    check_written_log("log-v16-origins.txt", "rows-v16-origins.txt", log, Batch::encode_compact);

    let mut store = golden::rows("rows-v16-origins.txt");
    let mut machine = Machine::open(&store).unwrap();
    let replies = machine.apply(&mut store, START_MS + 2, vec![restore(7), restore(8)]).unwrap().replies;
    assert!(matches!(&replies[0], Reply::Namespace { record, created: false } if record.origin == 7));
    assert!(matches!(replies[1], Reply::Refused(Refusal::NamespaceDiffers { .. })), "another backup is not it");
}

#[test]
fn the_rows_of_a_cluster_become_a_namespace_without_its_users_and_go_by_the_time_of_another() {
    let mut store = golden::rows("rows-v15-namespaces.txt");
    let mut machine = Machine::open(&store).unwrap();
    for expected_settings in 0..2 {
        let now_ms = machine.now_ms();
        let set = SetMachineTime { at_ms: now_ms + 10, expected_now_ms: now_ms, expected_settings };
        machine.apply(&mut store, now_ms, vec![Command::SetMachineTime(set), Command::Release(Release {})]).unwrap();
    }
    assert_eq!(machine.time_settings(), 2);

    found_namespace(&mut store, 1).unwrap();
    let mut machine = Machine::open(&store).unwrap();
    assert!(
        machine.user("ann").is_none() && machine.catalog().namespaces().len() == 0 && machine.cluster_id().is_none()
    );
    for (at_ms, settings) in [(START_MS + 1000, 1), (START_MS + 500, 2), (START_MS + 600, 2)] {
        machine.apply(&mut store, Stamp { at_ms, settings: Some(settings) }, Vec::new()).unwrap();
        assert_eq!((machine.now_ms(), machine.time_settings()), (at_ms, settings));
    }
}
