//! Periodic sampling of the load generator's progress.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dwell_load::Run;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

/// The sampling interval.
const INTERVAL: Duration = Duration::from_millis(250);

/// The load generator's progress at one point in time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// The time since the load started.
    pub seconds: f64,
    /// Messages confirmed so far.
    pub confirmed: u64,
    /// Messages received so far.
    pub received: u64,
}

/// A background task that samples the load generator's progress.
pub struct Timeline {
    samples: Arc<Mutex<Vec<Sample>>>,
    sampler: JoinHandle<()>,
    run: Arc<Run>,
    began: Instant,
}

impl Timeline {
    /// Starts sampling. Call this when the load starts.
    pub fn start(run: Arc<Run>) -> Timeline {
        let samples = Arc::new(Mutex::new(Vec::new()));
        let began = Instant::now();
        let watched = run.clone();
        let noted = samples.clone();
        let sampler = tokio::spawn(async move {
            let mut tick = tokio::time::interval(INTERVAL);
            loop {
                tick.tick().await;
                noted.lock().push(sample(&watched, began));
            }
        });
        Timeline { samples, sampler, run, began }
    }

    /// Takes a final sample and returns all samples.
    pub fn finish(self) -> Vec<Sample> {
        self.sampler.abort();
        let mut samples = std::mem::take(&mut *self.samples.lock());
        samples.push(sample(&self.run, self.began));
        samples
    }
}

fn sample(run: &Run, began: Instant) -> Sample {
    let progress = run.progress();
    Sample { seconds: began.elapsed().as_secs_f64(), confirmed: progress.confirmed, received: progress.received }
}
