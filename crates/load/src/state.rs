//! State shared between the tasks of a load test.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::ledger::Ledger;
use crate::measurements::ConfirmGaps;
use crate::spec::LoadSpec;

/// The state shared by all tasks of a run.
#[derive(Debug)]
pub struct Run {
    pub(crate) spec: LoadSpec,
    pub(crate) ledger: Ledger,
    pub(crate) confirm_gaps: ConfirmGaps,
    /// The number of messages delivered before their due time.
    pub(crate) early: AtomicU64,
    /// Deliveries of messages that this run did not publish.
    pub(crate) foreign: AtomicU64,
    /// Acknowledgements that failed or arrived too late.
    pub(crate) acks_failed: AtomicU64,
    /// Acknowledgements with an unknown outcome.
    pub(crate) acks_in_doubt: AtomicU64,
    /// The latest due time of any message in the run, in microseconds since the Unix epoch.
    pub(crate) last_due_us: AtomicU64,
    /// The signal for producers to stop.
    pub(crate) stopping: CancellationToken,
    /// The signal for consumers to stop.
    pub(crate) drained: CancellationToken,
}

/// A snapshot of a run's progress.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// Messages confirmed so far.
    pub confirmed: u64,
    /// Messages received so far, each counted once.
    pub received: u64,
    /// Confirmed messages that have not been received.
    pub outstanding: u64,
    /// The longest interval so far between two consecutive publish confirmations.
    pub longest_confirm_gap: Duration,
}

impl Run {
    pub(crate) fn new(spec: LoadSpec) -> Run {
        let ledger = match (&spec.produce, &spec.consume) {
            (Some(produce), _) => Ledger::new(produce.producers),
            (None, Some(consume)) => Ledger::expecting(&consume.expect),
            (None, None) => Ledger::new(0),
        };
        Run {
            spec,
            ledger,
            confirm_gaps: ConfirmGaps::new(),
            early: AtomicU64::new(0),
            foreign: AtomicU64::new(0),
            acks_failed: AtomicU64::new(0),
            acks_in_doubt: AtomicU64::new(0),
            last_due_us: AtomicU64::new(0),
            stopping: CancellationToken::new(),
            drained: CancellationToken::new(),
        }
    }

    /// Returns the run's current progress.
    pub fn progress(&self) -> Progress {
        Progress {
            confirmed: self.ledger.confirmed(),
            received: self.ledger.received(),
            outstanding: self.ledger.outstanding(),
            longest_confirm_gap: self.confirm_gaps.longest(),
        }
    }

    /// Stops publishing. The run still waits for confirmed messages to be delivered.
    pub fn stop(&self) {
        self.stopping.cancel();
    }
}
