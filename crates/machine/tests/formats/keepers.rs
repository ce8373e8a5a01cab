//! What came with version 14: keepers, exchanges that are internal or route when due, types of headers, and what things are declared with.

use dwell_machine::*;

use crate::{START_MS, check_written_log, golden, message, orders};

fn log() -> Vec<(u64, Vec<Command>)> {
    let settings = QueueSettings { lease_timeout_ms: 30_000, ready_bytes_max: 1000, ..QueueSettings::default() };
    let queue = DeclareQueue { queue: orders(), settings, declared_with: "durable=true".into(), owner: String::new() };
    let exchange = |name: &str| DeclareExchange {
        exchange: name.into(),
        kind: ExchangeKind::Headers.into(),
        ..Default::default()
    };
    let later = DeclareExchange { routes_when_due: true, declared_with: "durable=false".into(), ..exchange("later") };
    let inner = DeclareExchange { internal: true, ..exchange("inner") };
    let (headers, header_types) =
        ([("size".to_owned(), "5".to_owned())], [("size".to_owned(), HeaderType::Integer.into())]);
    let binding = Binding {
        exchange: "later".into(),
        destination: orders(),
        headers: headers.clone().into(),
        header_types: header_types.clone().into(),
        ..Binding::default()
    };
    let keeper = Attach {
        queue: orders(),
        consumer_id: "k".into(),
        session_timeout_ms: 9000,
        attachment: 1,
        keeper: true,
        ..Attach::default()
    };
    let publish = |exchange: &str, delay_ms, sequence| {
        let content = Content {
            headers: headers.clone().into(),
            header_types: header_types.clone().into(),
            ..message("tea").content
        };
        let aim = Some(Box::new(Aim { further_keys: vec!["copy".into()], queue: String::new() }));
        let messages =
            vec![PublishMessage { exchange: exchange.into(), content, delay_ms, aim, ..PublishMessage::default() }];
        let producer = Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
        Command::Publish(Publish { messages, producer })
    };
    let declarations = [Command::DeclareQueue(queue), Command::DeclareExchange(later), Command::DeclareExchange(inner)];
    vec![
        (START_MS, vec![Command::Identify(Identify { cluster_id: 7, holders: vec![1], format: 14 })]),
        (START_MS, declarations.into_iter().chain([Command::Bind(binding), Command::Attach(keeper)]).collect()),
        (START_MS + 1, vec![publish("later", 10, 1), publish("later", 5000, 2), publish("inner", 0, 3)]),
        (START_MS + 20, vec![Command::Release(Release {})]),
    ]
}

#[test]
fn keepers_and_what_waits_for_its_exchange_are_read_and_lead_to_the_rows_of_version_14() {
    check_written_log("log-v14-keepers.txt", "rows-v14-keepers.txt", log(), Batch::encode_compact);
    assert!(log().iter().take(3).flat_map(|(_, commands)| commands).all(|command| command.format() == 14));
    let mut store = golden::rows("rows-v14-keepers.txt");
    let mut machine = Machine::open(&store).unwrap();
    let queue = machine.queue(&orders()).unwrap();
    assert_eq!((queue.counts.ready, queue.consumers, queue.keeper), (1, 0, Some(Keeper::Attached)));
    assert!(machine.exchange("inner").unwrap().internal);
    machine.apply(&mut store, START_MS + 6000, vec![Command::Release(Release {})]).unwrap();
    assert_eq!(machine.queue(&orders()).unwrap().counts.ready, 2);
    assert_eq!(machine.queue("later@delayed").unwrap().totals.passed_on, 2);
}

#[test]
fn older_members_are_spared_what_can_be_done_without() {
    let formats = log()[1]
        .1
        .iter()
        .chain(&log()[2].1)
        .map(|command| command.clone().without_refinements().format())
        .collect::<Vec<_>>();
    // A limit on bytes, and a keeper, cannot.
    assert_eq!(formats, [14, 1, 1, 1, 14, 10, 10, 10]);
}
