//! Checks replicas and stored rows under the limits that the reference model lacks: rates and round-robin order.

use dwell_machine::QueueView;
use proptest::prelude::*;

use crate::model::compare::Checked;
use crate::model::config;
use crate::model::replicas::{self, Invariants};
use crate::model::workload::{self, Limits};

struct HistorySize;

impl Invariants for HistorySize {
    fn check_queue(&self, queue: &QueueView) -> Checked {
        // A trim that needs several batches continues a millisecond later, which `replicas` waits for.
        if let Some(history) = queue.settings.history.filter(|it| it.disabled || it.bytes_max > 0) {
            prop_assert!(queue.history_bytes <= history.bytes_max, "history too large in {queue:?}");
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(config(2))]

    #[test]
    fn replicas_agree_and_leak_no_rows_under_all_limits(steps in workload::jobs(Limits::All)) {
        replicas::run(&steps, HistorySize)?;
    }
}
