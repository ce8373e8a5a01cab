//! Messages that fill the disks up to their watermark. Once they are consumed the room has to come back by itself: the look after
//! each fault, whether all nodes take publishes, sees to that.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dwell_client::{Client, ClientOptions, PublishMessage, QueueSettings};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;

use super::{Choice, Evidence, Nemesis, Situation};
use crate::harness::{Cluster, HarnessError};

const QUEUE: &str = "backlog";
const BODY_BYTES: usize = 1 << 20;
/// Nodes look at their disks four times a second, and these are small: they must not be full in between.
const INTERVAL: Duration = Duration::from_millis(25);
const FILL_TIMEOUT: Duration = Duration::from_secs(60);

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
            cluster.client().declare_queue(QUEUE, QueueSettings::default()).await?;
            let hasty = ClientOptions::default().retry_deadline(Duration::from_secs(2));
            let client = Client::connect_with(cluster.client_addresses(), hasty)?;
            let began = Instant::now();
            while !self.refused && began.elapsed() < FILL_TIMEOUT {
                // That no compression makes smaller.
                let mut body = vec![0; BODY_BYTES];
                rand::fill(&mut body[..]);
                let (stored, ()) =
                    tokio::join!(client.publish_one(PublishMessage::new(QUEUE, body)), tokio::time::sleep(INTERVAL));
                self.refused = stored.is_err_and(|error| error.to_string().contains("disk_free_watermark_bytes"));
            }
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let (client, mut consumed) = (cluster.client(), 0);
            while client.queue_counts(QUEUE).await?.bytes > 0 {
                for delivery in client.receive(QUEUE, 10, Duration::from_secs(1)).await? {
                    // Otherwise it comes again.
                    consumed += u32::from(delivery.ack().await.is_ok());
                }
            }
            Ok(Evidence::new(self.refused, format!("refused {}, {consumed} MiB consumed", self.refused)))
        }
        .boxed()
    }
}
