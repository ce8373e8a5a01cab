//! A leader stands still with deliveries that it has not sent, and these are recalled meanwhile.

use std::sync::Arc;

use dwell_transport::Tcp;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;

use super::{Choice, Evidence, Nemesis, Situation};
use crate::harness::{Cluster, HarnessError, NodeId};
use crate::workload::unsent::{self, MESSAGES, ON_THE_WAY_MAX, Sleeper};

#[derive(Default)]
pub(super) struct Unsent {
    leader: Option<NodeId>,
    sleeper: Option<Sleeper>,
}

impl Nemesis for Unsent {
    fn choose(&mut self, situation: &Situation, _random: &mut StdRng) -> Choice {
        self.leader = situation.leader;
        Choice::new("SIGSTOP of the leader, with deliveries to send", self.leader.into_iter().collect())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let Some(leader) = self.leader else { return Ok(()) };
            let node = cluster.node(leader)?;
            unsent::publish(cluster.client()).await?;
            self.sleeper = Sleeper::attach(&node.client_address(), cluster.namespace(), Arc::new(Tcp::default())).await;
            node.pause().await.map(drop)
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let Some(leader) = self.leader else { return Ok(Evidence::new(false, "nobody led")) };
            let recalled = unsent::recall(cluster.client()).await;
            cluster.node(leader)?.resume()?;
            let Some(sleeper) = self.sleeper.take().filter(|_| recalled) else {
                return Ok(Evidence::new(false, "nothing was leased, or not all was recalled"));
            };
            let shown = sleeper.wake().await;
            let text = format!("n{leader} sent {shown} of {MESSAGES} messages that were recalled while it stood still");
            Ok(Evidence { violation: (shown > ON_THE_WAY_MAX).then(|| text.clone()), ..Evidence::new(true, text) })
        }
        .boxed()
    }
}
