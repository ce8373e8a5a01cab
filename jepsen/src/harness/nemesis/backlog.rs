//! A backlog up to the watermark of the disks. The look after each fault, whether all nodes take publishes, sees that the room comes back.

use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, ClientOptions};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;

use super::{Choice, Evidence, Nemesis, Situation};
use crate::harness::{Cluster, HarnessError};
use crate::workload::backlog;

#[derive(Default)]
pub(super) struct Backlog {
    refused: bool,
}

impl Nemesis for Backlog {
    fn choose(&mut self, situation: &Situation, _random: &mut StdRng) -> Choice {
        Choice::new("messages up to the watermark of the disks", situation.members.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let hasty = ClientOptions::default().retry_deadline(Duration::from_secs(2)).namespace(cluster.namespace());
            let hasty = Client::connect_with(cluster.client_addresses(), hasty)?;
            self.refused = backlog::fill(cluster.client(), &hasty).await?;
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let consumed = backlog::consume(cluster.client()).await?;
            Ok(Evidence::new(self.refused, format!("refused {}, {consumed} MiB consumed", self.refused)))
        }
        .boxed()
    }
}
