//! A fault that publishes messages until the nodes reach their disk usage limit. Afterwards, a test message is
//! published to verify that the disk space has been reclaimed.

use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, ClientOptions};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;

use super::interface::{Choice, ClusterView, Evidence, Nemesis};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::workload::backlog;

#[derive(Default)]
pub(super) struct Backlog {
    refused: bool,
}

impl Nemesis for Backlog {
    fn choose(&mut self, view: &ClusterView, _random: &mut StdRng) -> Choice {
        Choice::new("publish until the disks reach their watermark", view.members.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let fail_fast =
                ClientOptions::default().retry_deadline(Duration::from_secs(2)).namespace(cluster.namespace());
            let fail_fast = Client::connect_with(cluster.client_addresses(), fail_fast)?;
            self.refused = backlog::fill(&cluster.workload_client(), &fail_fast).await?;
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let consumed = backlog::consume(&cluster.workload_client()).await?;
            Ok(Evidence::new(self.refused, format!("publish rejected: {}, {consumed} MiB consumed", self.refused)))
        }
        .boxed()
    }
}
