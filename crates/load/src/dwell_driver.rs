//! The driver for Dwell.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use dwell_client::{
    Binding, Client, ClientOptions, ConsumeOptions, Consumer as Stream, Delivery as Leased, Error, ExchangeSettings,
    PublishMessage, Publisher, PublisherOptions, QueueSettings,
};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};

use crate::driver::{CONSUMER_CONNECTIONS, Consumer, Delivery, Driver, Producer};
use crate::run::{Prepared, prepare};
use crate::spec::LoadSpec;

/// The number of queues declared concurrently.
const DECLARING: usize = 32;
/// The name of the delayed exchange that load tests publish to.
pub const DELAYED_EXCHANGE: &str = "bench-delayed";

/// The way in which a [`DwellDriver`] publishes messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PublishMode {
    /// Directly to the queue, without message IDs.
    #[default]
    Plain,
    /// Directly to the queue, with a random 128-bit message ID on each message.
    WithIds,
    /// To [`DELAYED_EXCHANGE`], which holds each message until it is due.
    DelayedExchange,
}

/// The load driver for Dwell.
pub struct DwellDriver {
    addresses: Vec<String>,
    options: ClientOptions,
    mode: PublishMode,
    consuming: Vec<Client>,
    /// The number of clients so far. Each starts at another address, as processes on different hosts would.
    clients: AtomicUsize,
}

impl DwellDriver {
    /// Creates a driver for the nodes at `addresses`. Connections are opened on first use.
    pub fn new(addresses: Vec<String>, options: ClientOptions) -> Result<DwellDriver, Error> {
        let mut driver = DwellDriver {
            addresses,
            options,
            mode: PublishMode::Plain,
            consuming: Vec::new(),
            clients: AtomicUsize::new(0),
        };
        driver.consuming = (0..CONSUMER_CONNECTIONS).map(|_| driver.client()).collect::<Result<_, _>>()?;
        Ok(driver)
    }

    /// Sets how messages are published.
    #[must_use]
    pub fn publish_mode(self, mode: PublishMode) -> DwellDriver {
        DwellDriver { mode, ..self }
    }

    /// Calls [`prepare`]. The future is boxed so that the client is compiled at this crate's optimization level instead
    /// of the caller's.
    pub fn prepare(self, spec: LoadSpec) -> BoxFuture<'static, anyhow::Result<Prepared>> {
        Box::pin(prepare(self, spec))
    }

    /// Creates a client with its own connections, to simulate a separate process.
    fn client(&self) -> Result<Client, Error> {
        let mut addresses = self.addresses.clone();
        addresses.rotate_left(self.clients.fetch_add(1, Ordering::Relaxed) % self.addresses.len().max(1));
        Client::connect_with(addresses, self.options.clone())
    }
}

impl Driver for DwellDriver {
    type Producer = DwellProducer;
    type Consumer = Stream;

    async fn declare(&self, queues: &[String]) -> anyhow::Result<()> {
        let client = self.client()?;
        let names = futures::stream::iter(queues.to_owned()).map(Ok::<_, anyhow::Error>);
        let declare = |queue| async { client.declare_queue(queue, QueueSettings::default()).await.map(drop) };
        names.try_for_each_concurrent(DECLARING, |queue| async { Ok(declare(queue).await?) }).await?;
        if self.mode == PublishMode::DelayedExchange {
            client.declare_exchange(DELAYED_EXCHANGE, ExchangeSettings::direct().routes_when_due(true)).await?;
            for queue in queues {
                client.bind(Binding::to_queue(DELAYED_EXCHANGE, queue).routing_key(queue)).await?;
            }
        }
        Ok(())
    }

    async fn producer(&self) -> anyhow::Result<DwellProducer> {
        Ok(DwellProducer { publisher: self.client()?.publisher(PublisherOptions::default()), mode: self.mode })
    }

    async fn consumer(&self, queue: &str, number: u32, credit: u32) -> anyhow::Result<Stream> {
        let client = &self.consuming[(number % CONSUMER_CONNECTIONS) as usize];
        Ok(client.consume(queue, ConsumeOptions::default().credit(credit)).await?)
    }
}

/// A producer with a dedicated connection.
pub struct DwellProducer {
    publisher: Publisher,
    mode: PublishMode,
}

impl Producer for DwellProducer {
    type Confirm = BoxFuture<'static, anyhow::Result<()>>;

    async fn send(&mut self, queue: &str, body: Bytes, due_ms: Option<u64>) -> anyhow::Result<Self::Confirm> {
        let message = PublishMessage::new(queue, body);
        let mut message = match self.mode {
            PublishMode::Plain => message,
            PublishMode::WithIds => message.message_id(format!("{:032x}", rand::random::<u128>())),
            PublishMode::DelayedExchange => message.exchange(DELAYED_EXCHANGE),
        };
        if let Some(due_ms) = due_ms {
            message = message.due_at_ms(i64::try_from(due_ms)?);
        }
        let confirm = self.publisher.submit_one(message).await?;
        Ok(async move { Ok(confirm.await.map(drop)?) }.boxed())
    }

    fn is_transient(error: &anyhow::Error) -> bool {
        // Only these errors are worth retrying. Any other error would recur for every message.
        matches!(
            error.downcast_ref(),
            Some(Error::Timeout { .. } | Error::Unavailable { .. } | Error::ResourceExhausted(_))
        )
    }
}

impl Consumer for Stream {
    type Delivery = Leased;

    async fn next(&mut self) -> Option<anyhow::Result<Self::Delivery>> {
        let delivery = Stream::next(self).await?;
        Some(delivery.map_err(Into::into))
    }

    async fn close(self) -> anyhow::Result<()> {
        Ok(Stream::close(self).await?)
    }
}

impl Delivery for Leased {
    fn body(&self) -> &[u8] {
        &self.message.body
    }

    fn is_redelivered(&self) -> bool {
        self.attempt > 1
    }

    async fn ack(self) -> anyhow::Result<()> {
        Ok(Leased::ack(&self).await?)
    }

    fn is_in_doubt(error: &anyhow::Error) -> bool {
        error.downcast_ref().is_some_and(Error::is_outcome_unknown)
    }
}
