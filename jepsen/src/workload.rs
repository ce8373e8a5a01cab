//! The client workload that runs during faults: a seeded random mix of the client library's operations. Every request
//! and response is recorded in the history.

mod spec;
pub mod amqp;
pub mod backlog;
mod consumer;
mod final_drain;
pub mod namespaces;
mod parked;
mod producer;
mod lateness_probe;
mod topology;
pub mod unsent;

use std::time::Duration;

use dwell_checker::history::Recorder;
use dwell_client::{Client, Error};
use futures::FutureExt as _;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::spec::Workload;

/// The first process number for AMQP clients. All other processes have lower numbers.
const AMQP_PROCESSES: u32 = 10_000;

impl Workload {
    /// Declares the queues, exchanges and schedules. Must be called before any fault is injected.
    ///
    /// # Errors
    /// Returns the error of the first call that fails.
    pub async fn prepare(&self, client: &Client, recorder: &Recorder) -> Result<(), Error> {
        parked::declare(client).await?;
        amqp::declare(client).await?;
        topology::declare(self, client, recorder).await
    }

    /// Deletes everything that [`Workload::prepare`] declared, including any remaining messages.
    pub async fn remove(&self, client: &Client) -> Result<(), Error> {
        client.delete_queue(parked::PARKED, false, false).await?;
        amqp::remove(client).await?;
        topology::remove(self, client).await
    }

    /// Publishes, consumes and mutates messages for [`Workload::duration`], then waits for in-flight calls to finish.
    ///
    /// The `clients` are assigned to the Jepsen processes in round-robin order. Does nothing if `clients` is empty.
    pub async fn run(&self, clients: Vec<Client>, recorder: &Recorder) {
        let end = Instant::now() + self.duration;
        let mut tasks = JoinSet::new();
        if clients.is_empty() {
            return;
        }
        let interval = Duration::from_secs_f64(f64::from(self.processes.max(1)) / self.rate.max(0.001));
        for (process, client) in (0..=self.processes * 3).zip(clients.iter().cycle()) {
            let actor = self.actor(process, client.clone(), recorder);
            match process / self.processes.max(1) {
                0 => tasks.spawn(producer::run(actor, interval, end)),
                1 => tasks.spawn(consumer::run_streams(actor, end)),
                2 => tasks.spawn(consumer::run_calls(actor, end)),
                _ => tasks.spawn(lateness_probe::run(actor, end)),
            };
        }
        let interval = Duration::from_secs_f64(6.0 / self.rate.max(0.001));
        for (actor, purpose) in self.amqp_actors(AMQP_PROCESSES, &clients, recorder).into_iter().zip(amqp::PURPOSES) {
            let gateways = self.gateways.clone();
            tasks.spawn(async move { amqp::run(actor, &*gateways, purpose, interval, end).await });
        }
        // Propagate panics. If a task panicked, its operations are missing from the history.
        while let Some(ended) = tasks.join_next().await {
            if let Err(error) = ended
                && let Ok(panic) = error.try_into_panic()
            {
                std::panic::resume_unwind(panic);
            }
        }
    }

    /// Runs the final phase. Must be called after all faults are healed and [`Recorder::healed`] has been called.
    ///
    /// `load` is the future returned by [`Workload::run`]. This method stops the schedules, and consumes until `load`
    /// has completed and every queue is empty. It then tests priority ordering and browses all remaining messages.
    /// Returns false if a queue did not drain within [`Workload::quiescence_timeout`].
    pub async fn finish(&self, clients: Vec<Client>, recorder: &Recorder, load: impl Future<Output = ()>) -> bool {
        let deadline = Instant::now() + self.quiescence_timeout;
        let mut actors = self.amqp_actors(AMQP_PROCESSES + amqp::PURPOSES.len() as u32, &clients, recorder);
        let load = load.shared();
        let draining = amqp::drain(&mut actors, &*self.gateways, load.clone(), deadline);
        let (emptied, drained) = tokio::join!(final_drain::run(self, clients, recorder, load.clone()), draining);
        emptied && drained
    }
}
