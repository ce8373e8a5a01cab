//! Golden-file tests for namespaces.

use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, apply_all, check_log, tables_of};

const QUOTAS: Quotas = Quotas { queues: 10, messages: 1000, bytes: 1 << 20, connections: 5 };

fn log() -> Vec<(u64, Vec<Command>)> {
    let bootstrap_node = |node_id| BootstrapNode {
        node_id,
        peer_address: format!("node-{node_id}:7401"),
        client_address: format!("node-{node_id}:7400"),
    };
    let create = |name: &str| {
        let zones = vec!["east".into(), "west".into()];
        let bootstrap_nodes = [2, 1, 3].map(bootstrap_node).into();
        Command::CreateNamespace(CreateNamespace {
            partitions: Vec::new(),
            name: name.into(),
            replicas: 3,
            zones,
            quotas: QUOTAS,
            bootstrap_nodes,
            origin: 0,
            creator: String::new(),
        })
    };
    let permit = |namespace: &str, when: PutUserWhen| {
        let permission = Some(Permission { read: "orders".into(), ..Permission::default() });
        let user = "ann".into();
        let namespace = namespace.into();
        let when = when.into();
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
        (START_MS, vec![create("shop"), create("trial")]),
        (START_MS + 1, vec![permit("shop", PutUserWhen::First), permit("trial", PutUserWhen::Existing)]),
        (START_MS + 2, vec![Command::UpdateNamespace(update), place(0, [2, 1, 4])]),
        (START_MS + 3, vec![Command::SettleNamespace(SettleNamespace { group_id: 2, epoch: 1 })]),
        (START_MS + 4, vec![Command::DrainNode(DrainNode { node_id: 1, cancel: false }), place(1, [2, 5, 4])]),
        (START_MS + 5, vec![Command::DrainNode(DrainNode { node_id: 3, cancel: true })]),
        (START_MS + 6, vec![Command::DeleteNamespace(DeleteNamespace { name: "trial".into() })]),
        (START_MS + 7, vec![create("gone"), Command::DeleteNamespace(DeleteNamespace { name: "gone".into() })]),
        (START_MS + 8, vec![Command::FinishDeletion(FinishDeletion { group_id: 4 })]),
    ]
}

#[test]
fn namespaces_match_the_recorded_files() {
    check_log("namespaces", log());
    let machine = Machine::open(&golden::rows("namespaces")).unwrap();
    let catalog = machine.catalog();
    let shop = machine.catalog().get("shop").unwrap();
    assert_eq!((&shop.nodes[..], &shop.joining[..], &shop.leaving[..]), (&[2, 5, 4][..], &[5][..], &[1][..]));
    assert_eq!((shop.epoch, shop.replicas, shop.quotas.messages), (2, 5, 2000));
    assert!(catalog.is_deleted(3) && catalog.is_draining(1));
    assert!(catalog.deleting().map(|record| record.group_id).eq([3]));
    assert_eq!(machine.user("ann").unwrap().namespaces.keys().collect::<Vec<_>>(), ["shop"]);
}

#[test]
fn a_cluster_without_namespaces_has_no_catalog_rows() {
    let delete = Command::DeleteNamespace(DeleteNamespace { name: "shop".into() });
    let undrain = Command::DrainNode(DrainNode { node_id: 1, cancel: true });
    let mut store = apply_all(&[Batch::encode(START_MS, [delete, undrain])]);
    rebootstrap(&mut store, COMMAND_FORMAT, 0, 8, [1].into(), &[].into()).unwrap();
    assert_eq!(tables_of(&store), [Table::Meta]);
}

#[test]
fn a_restored_namespace_matches_the_recorded_files() {
    let restore = |origin| {
        let bootstrap_nodes =
            vec![BootstrapNode { node_id: 2, peer_address: "b:1".into(), client_address: "b:2".into() }];
        Command::CreateNamespace(CreateNamespace {
            name: "shop".into(),
            replicas: 3,
            bootstrap_nodes,
            origin,
            ..Default::default()
        })
    };
    let log = vec![(START_MS + 1, vec![restore(7)])];
    check_log("restored_namespace", log);

    let mut store = golden::rows("restored_namespace");
    let mut machine = Machine::open(&store).unwrap();
    let replies = machine.apply(&mut store, START_MS + 2, vec![restore(7), restore(8)]).unwrap().replies;
    assert!(matches!(&replies[0], Reply::Namespace { record, created: false } if record.origin == 7));
    assert!(matches!(replies[1], Reply::Refused(Refusal::NamespaceDiffers { .. })), "another backup must be refused");
}

#[test]
fn a_restored_namespace_drops_users_and_follows_the_new_cluster_time() {
    let mut store = golden::rows("namespaces");
    let mut machine = Machine::open(&store).unwrap();
    for expected_epoch in 0..2 {
        let now_ms = machine.now_ms();
        let set = SetClusterTime { at_ms: now_ms + 10, expected_now_ms: now_ms, expected_epoch };
        machine
            .apply(&mut store, now_ms, vec![Command::SetClusterTime(set), Command::Release(Release::default())])
            .unwrap();
    }
    assert_eq!(machine.time_changes(), 2);

    bootstrap_namespace(&mut store, COMMAND_FORMAT, 0, 1).unwrap();
    let mut machine = Machine::open(&store).unwrap();
    assert!(
        machine.user("ann").is_none() && machine.catalog().namespaces().len() == 0 && machine.cluster_id().is_none()
    );
    for (at_ms, settings) in [(START_MS + 1000, 1), (START_MS + 500, 2), (START_MS + 600, 2)] {
        machine.apply(&mut store, Stamp { at_ms, settings: Some(settings) }, Vec::new()).unwrap();
        assert_eq!((machine.now_ms(), machine.time_changes()), (at_ms, settings));
    }
}

#[test]
fn maintenance_commands_match_the_recorded_files() {
    let limits = StorageLimits { is_at_watermark: true, is_disk_critical: true, messages_max: 10, bytes_max: 1000 };
    let commands = vec![
        Command::AdvanceIds(AdvanceIds { wall_ms: START_MS, term: 3, loss_accepted_in_term: Some(2), partition: None }),
        Command::SetStorageLimits(limits),
        Command::RequestErasure(()),
        Command::ResumeNamespace(ResumeNamespace {}),
    ];
    check_log("maintenance", vec![(START_MS, commands)]);
}
