//! Counts the storage work for a backlog that becomes due in random order. Nothing is timed.

use dwell_machine::*;
use dwell_storage::state::{StateOptions, StateResources, StateStore};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use crate::counting_store::CountingStore;
use crate::support::incompressible;

const MESSAGES: u64 = 40_000;
const BATCH: u64 = 250;
const BATCHES_PER_FILE: u64 = 8;
const BLOCK_BYTES: u64 = 16 << 10;
const BODY_BYTES: usize = 1024;
/// The memory limit, which holds a fifth of the backlog.
const MEMORY_BYTES: usize = 8 << 20;

/// The average cost of a message.
#[derive(Debug)]
struct Cost {
    /// Puts and deletes from publish to sweep.
    rows_written: f64,
    /// Bytes read from files to deliver the message, excluding compaction.
    bytes_read: f64,
}

fn publish(batch: u64) -> Command {
    let message = |number| PublishMessage {
        routing_key: "q".into(),
        content: Content { body: incompressible(number, BODY_BYTES).into(), ..Content::default() },
        due_at_ms: 2 + number * 24_733 % MESSAGES,
        ..PublishMessage::default()
    };
    Command::Publish(Publish { messages: (batch * BATCH..(batch + 1) * BATCH).map(message).collect(), producer: None })
}

fn measure() -> Cost {
    let directory = tempfile::tempdir().unwrap();
    // Compaction is disabled, because its progress would make the result depend on timing.
    let options = StateOptions { memory_bytes: MEMORY_BYTES, compacts: false, ..StateOptions::default() };
    let store = StateStore::open(directory.path(), &StateResources::new(options).unwrap()).unwrap();
    let machine = &mut Machine::open(&store).unwrap();
    let reader = store.reader();
    let mut store = CountingStore { store, writes: 0 };
    store.apply(machine, 1, Command::DeclareQueue(DeclareQueue { queue: "q".into(), ..DeclareQueue::default() }));
    for batch in 0..MESSAGES / BATCH {
        store.apply(machine, 1, publish(batch));
        // Flush before the memory limit does so in the background, for the same reason.
        if (batch + 1) % BATCHES_PER_FILE == 0 {
            store.store.flush().unwrap();
        }
    }
    let now_ms = 2 + MESSAGES;
    while !store.apply(machine, now_ms, Command::Release(Release::default())).released.is_empty() {}
    store.store.flush().unwrap();

    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    counters.reset();
    for batch in 0..MESSAGES / BATCH {
        let receive = Receive { queue: "q".into(), messages_max: BATCH as u32, lease_timeout_ms: 1000, bytes_max: 0 };
        let reply = store.apply(machine, now_ms, Command::Receive(receive)).replies.remove(0);
        let Reply::Received { deliveries, .. } = reply else { panic!("unexpected reply: {reply:?}") };
        assert_eq!(read_delivered(&reader, &deliveries).unwrap().iter().flatten().count() as u64, BATCH);
        let leases = deliveries.iter().map(|it| Lease { sequence: it.sequence, token: it.token }).collect();
        store.apply(machine, now_ms, Command::Ack(Ack { queue: "q".into(), leases }));
        if batch % 32 == 31 {
            store.store.flush().unwrap();
        }
    }
    let bytes_read = counters.metric(PerfMetric::BlockReadByte);
    while let Some(at_ms) = machine.next_wake_ms() {
        store.apply(machine, at_ms, Command::Release(Release::default()));
    }
    let per_message = |total: u64| total as f64 / MESSAGES as f64;
    Cost { rows_written: per_message(store.writes), bytes_read: per_message(bytes_read) }
}

#[test]
fn a_shuffled_message_is_read_once_and_writes_six_rows() {
    let cost = measure();
    // A batch bypasses the cache, so it reads again the block at which the previous one ended in each file.
    let boundary_bytes = (MESSAGES / BATCH / BATCHES_PER_FILE * BLOCK_BYTES / BATCH) as f64;
    assert!(cost.bytes_read < 1.5 * BODY_BYTES as f64 + boundary_bytes, "{cost:?}");
    // There is a put and a delete in `Messages`, `Places` and `Due`. The rest is shared by a batch.
    assert!(cost.rows_written < 6.25, "{cost:?}");
}
