//! The AMQP 1.0 driver for RabbitMQ and Dwell. It uses quorum queues and durable messages, and settles each delivery.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::ensure;
use bytes::Bytes;
use dwell_load::{Consumer, Delivery, Driver, Producer};
use fe2o3_amqp::connection::ConnectionHandle;
use fe2o3_amqp::link::delivery::DeliveryInfo;
use fe2o3_amqp::link::receiver::{CreditMode, ReceiverDisposer};
use fe2o3_amqp::session::SessionHandle;
use fe2o3_amqp::types::messaging::{Data, Header, Message, Properties};
use fe2o3_amqp::{Connection, Receiver, Sender, Session};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::net::TcpStream;

use super::amqp::AmqpDriver;
use crate::assignment::Assignment;

/// A connection with one session. Dropping it closes both.
type Endpoint = (SessionHandle<()>, ConnectionHandle<()>);

/// A load driver for brokers that speak AMQP 1.0 with RabbitMQ's addresses.
pub struct Amqp1Driver {
    /// The 0-9-1 driver, which declares the queues.
    declaring: AmqpDriver,
    /// The nodes to connect to in turn. With only one queue, that is its leader, which is the first node.
    addresses: Vec<String>,
    next: AtomicUsize,
}

impl Amqp1Driver {
    /// Creates the driver.
    pub async fn connect(assignment: &Assignment) -> anyhow::Result<Amqp1Driver> {
        let mut addresses = assignment.addresses.clone();
        addresses.truncate(assignment.spec.queues.len());
        Ok(Amqp1Driver { declaring: AmqpDriver::connect(assignment).await?, addresses, next: AtomicUsize::new(0) })
    }

    async fn endpoint(&self) -> anyhow::Result<Endpoint> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let socket = TcpStream::connect(&self.addresses[number % self.addresses.len()]).await?;
        socket.set_nodelay(true)?;

        let builder = Connection::builder().container_id(format!("bench-{number}")).sasl_profile(("guest", "guest"));
        let mut connection = builder.open_with_stream(socket).await?;
        Ok((Session::begin(&mut connection).await?, connection))
    }
}

fn address_of(queue: &str) -> String {
    format!("/queues/{queue}")
}

impl Driver for Amqp1Driver {
    type Producer = Amqp1Producer;
    type Consumer = Amqp1Consumer;

    async fn declare(&self, queues: &[String]) -> anyhow::Result<()> {
        self.declaring.declare(queues).await
    }

    async fn producer(&self) -> anyhow::Result<Amqp1Producer> {
        let mut endpoint = self.endpoint().await?;
        let anonymous = fe2o3_amqp::types::messaging::Target::default();
        let sender = Sender::builder().name("producer").target(anonymous).attach(&mut endpoint.0).await?;
        Ok(Amqp1Producer { sender, _endpoint: endpoint })
    }

    async fn consumer(&self, queue: &str, _: u32, credit: u32) -> anyhow::Result<Amqp1Consumer> {
        let mut endpoint = self.endpoint().await?;
        let builder = Receiver::builder().name("consumer").source(address_of(queue)).auto_accept(false);
        let receiver = builder.credit_mode(CreditMode::Auto(credit)).attach(&mut endpoint.0).await?;
        Ok(Amqp1Consumer { disposer: Arc::new(receiver.disposer()), receiver, _endpoint: endpoint })
    }
}

/// A producer with a dedicated connection, and a link without a target, as Spring uses.
pub struct Amqp1Producer {
    sender: Sender,
    _endpoint: Endpoint,
}

impl Producer for Amqp1Producer {
    type Confirm = BoxFuture<'static, anyhow::Result<()>>;

    async fn send(&mut self, queue: &str, body: Bytes, due_ms: Option<u64>) -> anyhow::Result<Self::Confirm> {
        ensure!(due_ms.is_none(), "the AMQP 1.0 driver does not delay messages");
        let header = Header { durable: true, ..Header::default() };
        let properties = Properties { to: Some(address_of(queue)), ..Properties::default() };
        let message = Message::builder().header(header).properties(properties).data(body.to_vec()).build();

        let outcome = self.sender.send_batchable(message).await?;
        let confirmed = async move {
            let outcome = outcome.await?;
            ensure!(outcome.is_accepted(), "the broker did not accept the message: {outcome:?}");
            Ok(())
        };
        Ok(confirmed.boxed())
    }
}

/// A consumer with a dedicated connection.
pub struct Amqp1Consumer {
    receiver: Receiver,
    disposer: Arc<ReceiverDisposer>,
    _endpoint: Endpoint,
}

impl Consumer for Amqp1Consumer {
    type Delivery = Amqp1Delivery;

    async fn next(&mut self) -> Option<anyhow::Result<Amqp1Delivery>> {
        let received = self.receiver.recv::<Data>().await.map(|delivery| {
            let (info, message) = delivery.into_parts();
            Amqp1Delivery { info, message, disposer: self.disposer.clone() }
        });
        Some(received.map_err(Into::into))
    }

    async fn close(self) -> anyhow::Result<()> {
        Ok(self.receiver.close().await?)
    }
}

/// A message delivered to an AMQP 1.0 consumer.
pub struct Amqp1Delivery {
    info: DeliveryInfo,
    message: Message<Data>,
    disposer: Arc<ReceiverDisposer>,
}

impl Delivery for Amqp1Delivery {
    fn body(&self) -> &[u8] {
        &self.message.body.0
    }

    fn is_redelivered(&self) -> bool {
        self.message.header.as_ref().is_some_and(|header| !header.first_acquirer)
    }

    async fn ack(self) -> anyhow::Result<()> {
        Ok(self.disposer.accept(self.info).await?)
    }
}
