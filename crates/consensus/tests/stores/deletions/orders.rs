//! Counts the disk writes and the disk space for *orders*. An order publishes a message that is due within 30 days, and
//! recalls a random earlier one, so the backlog keeps its size.

use std::process::Command;

use dwell_machine::{Content, PublishMessage, QueueSettings};

use super::replica::{BATCH, DAY_MS, Replica};
use crate::stores::support::workload::Random;

const QUEUE: &str = "orders";
/// The environment variable that marks the process in which a test runs alone.
const ALONE: &str = "DWELL_TEST_ALONE";

struct Shop {
    replica: Replica,
    random: Random,
    /// The numbers of the messages in the backlog.
    pending: Vec<u64>,
    published: u64,
}

impl Shop {
    fn with_backlog(messages: u64, settings: QueueSettings) -> Shop {
        let mut shop = Shop { replica: Replica::new(), random: Random(1), pending: Vec::new(), published: 0 };
        shop.replica.declare(QUEUE, settings);
        for _ in 0..messages / BATCH {
            shop.publish_batch();
        }
        shop.replica.snapshot_and_compact();
        shop
    }

    fn publish_batch(&mut self) {
        let numbers = self.published..self.published + BATCH;
        self.published = numbers.end;
        self.pending.extend(numbers.clone());

        let random = &mut self.random;
        self.replica.publish(numbers.map(|number| {
            // A body has 100 to 300 bytes, and compresses to half of that.
            let half: Vec<u8> = (0..50 + random.below(100)).map(|_| random.below(256) as u8).collect();
            let body = half.repeat(2);
            let content = Content { body: body.into(), message_id: message_id(number), ..Content::default() };
            let delay_ms = DAY_MS + random.below(29 * DAY_MS / 1000) * 1000 + random.below(1000);
            PublishMessage { routing_key: QUEUE.into(), content, delay_ms, ..PublishMessage::default() }
        }));
    }

    /// Places orders, and then takes a snapshot.
    fn run(&mut self, orders: u64) {
        for _ in 0..orders / BATCH {
            self.replica.now_ms += BATCH;
            self.publish_batch();

            let pending = &mut self.pending;
            let random = &mut self.random;
            let recalled = (0..BATCH).map(|_| pending.swap_remove(random.below(pending.len() as u64) as usize));
            self.replica.recall(QUEUE, recalled.map(message_id));
        }
        self.replica.snapshot_and_compact();
    }
}

/// Returns a random ID of 32 characters.
fn message_id(number: u64) -> String {
    format!("{:032x}", u128::from(number + 1).wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645))
}

/// Returns the number of bytes that all threads of this process have written.
fn written_bytes() -> u64 {
    let counters = std::fs::read_to_string("/proc/self/io").unwrap();
    counters.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse().unwrap()
}

/// Runs the current test in a process of its own, so that the writes of other tests are not counted.
fn alone(test: impl FnOnce()) {
    if std::env::var_os(ALONE).is_some() {
        return test();
    }
    let thread = std::thread::current();
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command.args(["--exact", "--nocapture", thread.name().unwrap()]).env(ALONE, "1").output().unwrap();

    let printed = String::from_utf8_lossy(&output.stdout);
    println!("{printed}{}", String::from_utf8_lossy(&output.stderr));
    assert!(printed.contains(" 1 passed"));
}

/// Checks the bytes written per order over nine snapshots, each of which follows orders for 1% of the backlog.
fn check_bytes_written(messages: u64) {
    alone(|| {
        let mut shop = Shop::with_backlog(messages, QueueSettings::default());
        let orders_per_snapshot = messages / 100;
        let before = written_bytes();
        for _ in 0..9 {
            shop.run(orders_per_snapshot);
        }

        let bytes = (written_bytes() - before) / (9 * orders_per_snapshot);
        println!("an order wrote {bytes} bytes beside {messages} messages in {} bytes", shop.replica.state_bytes());
        assert!(bytes <= 5000);
    });
}

mod slow {
    use dwell_machine::HistorySettings;

    use super::*;

    #[test]
    fn an_order_does_not_rewrite_the_backlog() {
        check_bytes_written(100_000);
    }

    #[test]
    fn disk_use_is_bounded_while_orders_replace_the_backlog() {
        // The history would outgrow this backlog before it reached its own limit.
        let history = Some(HistorySettings { disabled: true, ..HistorySettings::default() });
        let mut shop = Shop::with_backlog(20_000, QueueSettings { history, ..QueueSettings::default() });
        let filled_bytes = shop.replica.state_bytes();
        for _ in 0..20 {
            shop.run(4000);
            let bytes = shop.replica.state_bytes();
            println!("the state takes {bytes} bytes, and took {filled_bytes} at first");
            assert!(bytes < 2 * filled_bytes);
        }
    }

    mod deep {
        #[test]
        fn an_order_does_not_rewrite_a_backlog_of_millions() {
            super::check_bytes_written(2_500_000);
        }
    }
}
