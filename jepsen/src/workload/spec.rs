//! The parameters of a workload.

use std::sync::Arc;
use std::time::Duration;

use dwell_checker::actor::Actor;
use dwell_checker::history::Recorder;
use dwell_client::Client;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::amqp::{self, Gateways};

/// The parameters of a workload. The same parameters produce the same sequence of operations, provided that the cluster
/// responds in the same way.
#[derive(Debug, Clone)]
pub struct Workload {
    /// The seed for all random choices.
    pub seed: u64,
    /// Duration of the workload. [`Workload::run`] starts no new calls after this time has elapsed.
    pub duration: Duration,
    /// Number of processes in each role: producer, streaming consumer and polling consumer. One additional process
    /// measures how late delayed messages arrive.
    pub processes: u32,
    /// Total calls per second across all producers.
    pub rate: f64,
    /// Number of recurring schedules. Default: 4.
    pub schedules: u32,
    /// Maximum time that [`Workload::finish`] waits for the queues to drain. Default: 60 s.
    pub quiescence_timeout: Duration,
    /// The gateways that the eight AMQP clients connect to. Three of these clients are publishers, which together
    /// publish at `rate / 2`.
    pub gateways: Arc<dyn Gateways>,
}

impl Workload {
    /// Creates a workload, using default values for the schedule count and the quiescence timeout.
    pub fn new(seed: u64, duration: Duration, processes: u32, rate: f64, gateways: Arc<dyn Gateways>) -> Workload {
        Workload {
            seed,
            duration,
            processes,
            rate,
            schedules: 4,
            quiescence_timeout: Duration::from_secs(60),
            gateways,
        }
    }

    pub(super) fn amqp_actors(&self, first: u32, clients: &[Client], recorder: &Recorder) -> Vec<Actor> {
        let actors = (first..).zip(clients.iter().cycle()).take(amqp::PURPOSES.len());
        actors.map(|(process, client)| self.actor(process, client.clone(), recorder)).collect()
    }

    pub(super) fn actor(&self, process: u32, client: Client, recorder: &Recorder) -> Actor {
        // Mix the bits so that adjacent seeds and process numbers yield unrelated seeds.
        let seed =
            self.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ u64::from(process).wrapping_mul(0xd134_2543_de82_ef95);
        Actor::new(client, recorder.clone(), process, self.seed, StdRng::seed_from_u64(seed))
    }
}
