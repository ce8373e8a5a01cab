//! The offset between PostgreSQL's clock, which starts a delay, and cluster time, which ends it.

use std::time::Instant;

use dwell_client::{Client, ClusterStatus};

use crate::error::Error;
use crate::tables::Tables;

/// The acceptable error of a measurement, and the acceptable drift between measurements.
const TOLERANCE_MS: u32 = 50;
/// The number of measurements after which the best is used, however slow it was.
const SAMPLES_MAX: usize = 3;

/// An upper bound on cluster time minus PostgreSQL's time. Its error makes messages late, but never early.
#[derive(Debug, Default)]
pub(crate) struct ClockOffset {
    /// The cluster ID and the address of the previous leader.
    leader: Option<(String, String)>,
    previous_ms: Option<i64>,
}

impl ClockOffset {
    pub async fn measure_ms(&mut self, tables: &Tables<'_>, client: &Client) -> Result<i64, Error> {
        let mut offset_ms = i64::MAX;
        for _ in 0..SAMPLES_MAX {
            let started = Instant::now();
            // Reading PostgreSQL's clock first makes the difference an upper bound.
            let database_ms = tables.now_ms().await?;
            let clock = self.leader_status(client).await?.clock;
            let cluster_us = clock.and_then(|clock| clock.cluster_time_us).ok_or(Error::NoClusterTime)?;
            offset_ms = offset_ms.min((cluster_us + 999) / 1000 - database_ms);
            if started.elapsed().as_millis() <= u128::from(TOLERANCE_MS) {
                break;
            }
        }
        // An offset that fell with the jitter of measurements would reorder messages that have the same delay.
        let steady =
            self.previous_ms.filter(|previous| (0..=i64::from(TOLERANCE_MS)).contains(&(previous - offset_ms)));
        Ok(*self.previous_ms.insert(steady.unwrap_or(offset_ms)))
    }

    /// Asks the previous leader first, because a search can wait for nodes that are down.
    async fn leader_status(&mut self, client: &Client) -> Result<ClusterStatus, Error> {
        if let Some((cluster_id, address)) = &self.leader
            && let Ok(status) = client.cluster_status(address).await
            && status.cluster_id == *cluster_id
            && status.leader_id == Some(status.node_id)
        {
            return Ok(status);
        }
        let status = client.leader_status().await?;
        let leader = status.members.iter().find(|member| member.node_id == status.node_id);
        self.leader = leader.map(|member| (status.cluster_id.clone(), member.client_address.clone()));
        Ok(status)
    }
}
