//! An AMQP client for the cluster under test, based on the `lapin` crate.

use std::io;
use std::sync::Arc;

use dwell_checker::history::amqp::Verdict;
use dwell_proto::DEFAULT_NAMESPACE;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use lapin::options::{BasicAckOptions, BasicPublishOptions, BasicRejectOptions};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::{Connection, ConnectionProperties};

use crate::harness::cluster::Cluster;
use crate::workload::amqp::{Arrival, Channel, Envelope, Gateways, HEARTBEAT_S, PREFETCH, Purpose};

/// The AMQP gateways of the current cluster members.
#[derive(Debug)]
pub struct ClusterGateways(pub Arc<Cluster>);

impl Gateways for ClusterGateways {
    fn open(&self, choice: usize, purpose: Purpose) -> BoxFuture<'_, io::Result<Box<dyn Channel>>> {
        let opening = async move {
            let addresses = self.0.amqp_addresses();
            let address = addresses.iter().cycle().nth(choice).ok_or(io::ErrorKind::NotFound)?;
            let opened = Opened::at(address, self.0.namespace(), purpose).await.map_err(io::Error::other)?;
            Ok(Box::new(opened) as Box<dyn Channel>)
        };
        opening.boxed()
    }
}

struct Opened {
    consumer: Option<lapin::Consumer>,
    channel: lapin::Channel,
    _connection: CloseOnDrop,
}

/// A guard that closes an AMQP connection on drop. Without it, lapin could keep the connection open because of an
/// in-flight call, and the consumer would never release its messages.
struct CloseOnDrop(Arc<Connection>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        let connection = self.0.clone();
        tokio::spawn(async move { connection.close(REPLY_SUCCESS, "".into()).await });
    }
}

impl Opened {
    async fn at(address: &str, namespace: &str, purpose: Purpose) -> lapin::Result<Opened> {
        let host = if namespace == DEFAULT_NAMESPACE { "%2f" } else { namespace };
        let uri = format!("amqp://guest:guest@{address}/{host}?heartbeat={HEARTBEAT_S}&connection_timeout=1000");
        let connection = CloseOnDrop(Arc::new(Connection::connect(&uri, ConnectionProperties::default()).await?));
        let channel = connection.0.create_channel().await?;
        let mut consumer = None;
        match purpose {
            Purpose::Confirms => channel.confirm_select(Default::default()).await?,
            Purpose::Transactions => channel.tx_select().await?,
            Purpose::Consuming(queue) => {
                channel.basic_qos(PREFETCH, Default::default()).await?;
                let consuming = channel.basic_consume(queue.into(), "".into(), Default::default(), Default::default());
                consumer = Some(consuming.await?);
            }
        }
        Ok(Opened { consumer, channel, _connection: connection })
    }
}

impl Channel for Opened {
    fn publish(&mut self, envelopes: Vec<Envelope>) -> BoxFuture<'_, io::Result<()>> {
        let publishing = async move {
            let mut confirms = Vec::new();
            for Envelope { exchange, routing_key, properties, body } in envelopes {
                let options = BasicPublishOptions::default();
                let sent = self.channel.basic_publish(exchange.into(), routing_key.into(), options, &body, properties);
                confirms.push(sent.await.map_err(io::Error::other)?);
            }
            for confirm in confirms {
                let confirmation = confirm.await.map_err(io::Error::other)?;
                if self.channel.status().confirm() && !confirmation.is_ack() {
                    return Err(io::Error::other("the broker did not confirm the publish"));
                }
            }
            Ok(())
        };
        publishing.boxed()
    }

    fn end_transaction(&mut self, commit: bool) -> BoxFuture<'_, io::Result<()>> {
        let ending =
            async move { if commit { self.channel.tx_commit().await } else { self.channel.tx_rollback().await } };
        ending.map_err(io::Error::other).boxed()
    }

    fn receive(&mut self) -> BoxFuture<'_, io::Result<Arrival>> {
        let receiving = async move {
            let consumer = self.consumer.as_mut().ok_or(io::ErrorKind::Unsupported)?;
            let delivery = consumer.next().await.ok_or(io::ErrorKind::UnexpectedEof)?.map_err(io::Error::other)?;
            Ok(Arrival { tag: delivery.delivery_tag, redelivered: delivery.redelivered, body: delivery.data.into() })
        };
        receiving.boxed()
    }

    fn settle(&mut self, tag: u64, verdict: Verdict) -> BoxFuture<'_, io::Result<()>> {
        let settling = async move {
            match verdict {
                Verdict::Ack => self.channel.basic_ack(tag, BasicAckOptions::default()).await,
                _ => self.channel.basic_reject(tag, BasicRejectOptions { requeue: verdict == Verdict::Requeue }).await,
            }
        };
        settling.map_err(io::Error::other).boxed()
    }
}
