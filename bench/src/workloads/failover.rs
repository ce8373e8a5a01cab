//! The failover workload (group `e`). It repeatedly kills, freezes or partitions the leader, and measures the longest
//! gap between publish confirms.

use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use dwell_load::{Produce, Until};

use super::contestant::Contestant;
use super::defaults::{BODY, consume, load, queue_names};
use crate::assignment::{Assignment, Kind};
use crate::load_process::LoadProcess;
use crate::results::Outcome;
use crate::systems::network::Network;
use crate::systems::{Cluster, READY_TIMEOUT};

/// The warm-up period before the fault is injected. It lets the confirm rate stabilize.
const FAULT_AFTER: Duration = Duration::from_secs(2);
/// The duration of the load test. It leaves enough time for a new leader to be elected and for publishing to resume. A
/// failover that takes longer is still measured correctly, because the load generator waits for outstanding confirms.
const LOAD_SECONDS: f64 = 8.0;
/// The publish rate, in messages per second.
const RATE: f64 = 1000.0;
/// The number of producers and the limit on unconfirmed messages per producer. The limit is high enough that producers
/// do not block even during the slowest failover.
const WINDOW: (u32, usize) = (4, 4000);

/// A fault to inject on the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// Kills the leader with SIGKILL.
    Kill,
    /// Suspends the leader with SIGSTOP, and resumes it when the measurement ends.
    Freeze,
    /// Drops all the leader's packets, as if its host had failed. Requires root and iproute2.
    Cut,
}

/// A workload that injects the same fault several times into one cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Failover {
    /// The fault to inject.
    pub fault: Fault,
    /// The number of failovers.
    pub times: usize,
}

impl Failover {
    /// Returns the name that identifies the workload in the results.
    pub fn name(&self) -> String {
        match self.fault {
            Fault::Kill => "e: leader killed".to_owned(),
            Fault::Freeze => "e: leader frozen".to_owned(),
            Fault::Cut => "e: leader cut off".to_owned(),
        }
    }

    /// Runs the workload on a new cluster.
    pub async fn measure(&self, contestant: &Contestant, directory: &Path) -> anyhow::Result<Outcome> {
        let network = match self.fault {
            Fault::Cut => Network::namespaces()?,
            Fault::Kill | Fault::Freeze => Network::Loopback,
        };
        let mut cluster = contestant.start_in(directory, network).await?;
        let mut gaps_ms = Vec::new();
        for time in 0..self.times {
            let gap_ms = self.once(&mut cluster, time == 0).await?;
            eprintln!("{}, {}: {gap_ms:.0} ms", self.name(), contestant.label);
            gaps_ms.push(gap_ms);
        }
        cluster.stop().await?;
        gaps_ms.sort_by(f64::total_cmp);
        let mut outcome = Outcome::default();
        let at = |share: f64| gaps_ms.get(((gaps_ms.len() - 1) as f64 * share).round() as usize).copied();
        for (name, share) in [("shortest", 0.0), ("median", 0.5), ("longest", 1.0)] {
            outcome.set(format!("confirm_gap_{name}_ms"), at(share).unwrap_or(f64::NAN));
        }
        Ok(outcome)
    }

    /// Injects the fault once while the cluster is under load. Returns the longest gap between publish confirms, in
    /// milliseconds.
    async fn once(&self, cluster: &mut Cluster, declare: bool) -> anyhow::Result<f64> {
        // Declare the queue first without publishing, so that its leader is known before the producers choose a node.
        if declare {
            let nothing = Produce { until: Until::Messages(0), ..producing() };
            let mut declaring = LoadProcess::prepare(&load(cluster, 1, nothing, None)).await?;
            declaring.begin().await?;
            declaring.measured().await?;
            declaring.report().await?;
        }
        let leader = cluster.leader(&queue_names(1)[0]).await?;
        // Dwell's client connects to the leader, so it must find the new leader after the fault. The other brokers have
        // an advantage, because their clients connect to followers and stay connected during the fault.
        let addresses = match cluster.kind {
            Kind::Dwell => cluster.addresses(),
            _ => cluster.addresses_without(leader),
        };
        let usual = load(cluster, 1, producing(), Some(consume()));
        let mut running = LoadProcess::prepare(&Assignment { addresses, declare: false, ..usual }).await?;
        running.begin().await?;
        tokio::time::sleep(FAULT_AFTER).await;
        match self.fault {
            Fault::Kill => cluster.kill(leader),
            Fault::Freeze => cluster.set_frozen(leader, true)?,
            Fault::Cut => cluster.set_cut(leader, true)?,
        }
        let measured = running.measured().await;
        match self.fault {
            Fault::Kill => cluster.start_missing()?,
            Fault::Freeze => cluster.set_frozen(leader, false)?,
            Fault::Cut => cluster.set_cut(leader, false)?,
        }
        measured?;
        let report = running.report().await?;
        cluster.wait_serving(READY_TIMEOUT).await?;
        anyhow::ensure!(report.lost == 0, "{} confirmed messages were lost", report.lost);
        Ok(report.confirm_gap_ms_max)
    }
}

fn producing() -> Produce {
    let (producers, in_flight) = WINDOW;
    let until = Until::Seconds(LOAD_SECONDS);
    Produce { producers, in_flight, body_bytes: BODY, until, rate: Some(RATE), due: None }
}
