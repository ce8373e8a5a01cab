use std::time::Duration;

use tokio::time::Instant;

use super::*;

fn recorded() -> History {
    let recorder = Recorder::new(Instant::now());
    recorder.topology(Topology::default());
    let message = Publication { message: 7, to: "work".into(), delay_ms: Some(20), ..Publication::default() };
    let invocation = recorder.invoke(3, Call::Publish { producer: None, messages: vec![message] });
    recorder.fault_started("partition", "n1 | n2 \"n3\"", ["n1"]);
    let copies = vec![StoredCopy { queue: "work".into(), sequence: 9, duplicate: false }];
    recorder.ok(invocation, Answer::Published(vec![Stored { copies, refused: None }]));
    let invocation = recorder.invoke(3, Call::Receive { queue: "work".into(), consumer: None });
    recorder.info(invocation, "no answer");
    recorder.time_of_day(1_790_000_000_000);
    recorder.members(3);
    recorder.started("n2");
    recorder.clock_error("n2", -1500);
    recorder.digest("n1", 12, "abc");
    recorder.healed();
    recorder.history()
}

#[tokio::test]
async fn events_have_consecutive_indexes_and_elapsed_times() {
    let recorder = Recorder::new(Instant::now());
    let first = recorder.invoke(1, Call::Browse { queue: "work".into() });
    tokio::time::sleep(Duration::from_millis(5)).await;
    recorder.fail(first, "no");
    let history = recorder.history();
    assert_eq!(history.events.iter().map(|event| event.index).collect::<Vec<_>>(), [0, 1]);
    assert!(history.events[1].time_ns >= history.events[0].time_ns + 5_000_000);
    assert_eq!(history.events[1].function, Function::Browse);
}

#[tokio::test]
async fn a_history_round_trips_through_json() {
    let history = recorded();
    let mut written = Vec::new();
    history.write_json(&mut written).unwrap();
    assert_eq!(History::read_json(written.as_slice()).unwrap(), history);
    assert!(History::read_json(&b"{}\n"[..]).is_err());
}
