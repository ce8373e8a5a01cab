//! Pauses a leader that has messages waiting to be sent to a consumer, and recalls those messages while the leader is
//! paused.

use std::sync::Arc;

use dwell_transport::Tcp;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;

use super::interface::{Choice, ClusterView, Evidence, Nemesis};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::harness::node_id::NodeId;
use crate::workload::unsent::{self, IN_FLIGHT_MAX, MESSAGES, StalledConsumer};

#[derive(Default)]
pub(super) struct Unsent {
    leader: Option<NodeId>,
    sleeper: Option<StalledConsumer>,
}

impl Nemesis for Unsent {
    fn choose(&mut self, view: &ClusterView, _random: &mut StdRng) -> Choice {
        self.leader = view.leader;
        Choice::new("SIGSTOP to the leader while it has unsent deliveries", self.leader.into_iter().collect())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let Some(leader) = self.leader else { return Ok(()) };
            let node = cluster.node(leader)?;
            unsent::publish(&cluster.workload_client()).await?;
            self.sleeper =
                StalledConsumer::attach(&node.client_address(), cluster.namespace(), Arc::new(Tcp::default())).await;
            node.pause().await.map(drop)
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let Some(leader) = self.leader else { return Ok(Evidence::new(false, "no leader")) };
            let recalled = unsent::recall(&cluster.workload_client()).await;
            cluster.node(leader)?.resume()?;
            let Some(sleeper) = self.sleeper.take().filter(|_| recalled) else {
                return Ok(Evidence::new(false, "the consumer did not attach, or not all messages were recalled"));
            };
            let shown = sleeper.wake().await;
            let text = format!("n{leader} sent {shown} of {MESSAGES} messages that were recalled while it was paused");
            Ok(Evidence { violation: (shown > IN_FLIGHT_MAX).then(|| text.clone()), ..Evidence::new(true, text) })
        }
        .boxed()
    }
}
