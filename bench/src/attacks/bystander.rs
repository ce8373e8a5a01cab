//! A well-behaved user whose publish latency is measured.

use std::sync::Arc;
use std::time::Duration;

use dwell_proto::v1::messages_client::MessagesClient;
use dwell_proto::v1::{Message, PublishMessage, PublishRequest};
use dwell_transport::{Transport, connect};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};

use super::raw_client::login;

/// The interval between publishes (500 messages per second).
const PACE: Duration = Duration::from_millis(2);
/// The confirm timeout. A publish that is not confirmed in time counts as failed.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A publisher that uses a single connection to one node.
#[derive(Clone)]
pub struct Bystander {
    client: MessagesClient<Channel>,
    login: MetadataValue<Ascii>,
}

/// Latency statistics for publish confirms.
pub struct Waits {
    pub p99: Duration,
    pub longest: Duration,
    /// The number of publishes that were rejected or not confirmed within [`TIMEOUT`].
    pub failed: usize,
    /// A sample error message, if any publish failed.
    pub reason: Option<String>,
    pub all: usize,
}

impl Bystander {
    pub async fn connect(
        address: String,
        transport: Arc<dyn Transport>,
        user: &str,
        password: &str,
    ) -> anyhow::Result<Bystander> {
        let channel = connect(&Endpoint::from_shared(format!("http://{address}"))?, &transport).await?;
        Ok(Bystander { client: MessagesClient::new(channel), login: login(user, password).parse()? })
    }

    /// Publishes for `period`, then waits for the outstanding confirms.
    pub async fn publish(self, period: Duration) -> Waits {
        let started = Instant::now();
        let mut in_flight = JoinSet::new();
        let mut pace = tokio::time::interval(PACE);
        while started.elapsed() < period {
            pace.tick().await;
            let mut client = self.client.clone();
            let request = self.request();
            in_flight.spawn(async move {
                let since = Instant::now();
                let confirmed = tokio::time::timeout(TIMEOUT, client.publish(request)).await;
                let confirmed = confirmed.map_err(|_| "confirm timed out".to_owned())?;
                confirmed.map(|_| since.elapsed()).map_err(|status| status.message().to_owned())
            });
        }
        let taken = in_flight.join_all().await;
        let all = taken.len();
        let failed = taken.iter().filter(|taken| taken.is_err()).count();
        let reason = taken.iter().find_map(|taken| taken.clone().err());
        let mut taken: Vec<Duration> = taken.into_iter().map(|taken| taken.unwrap_or(TIMEOUT)).collect();
        taken.sort_unstable();
        let at = |share: usize| taken.get((all * share / 100).min(all.saturating_sub(1))).copied().unwrap_or_default();
        Waits { p99: at(99), longest: at(100), failed, reason, all }
    }

    fn request(&self) -> tonic::Request<PublishRequest> {
        let message = Some(Message { body: vec![0; 100].into(), ..Message::default() });
        let message = PublishMessage { routing_key: "ann-jobs".to_owned(), message, ..PublishMessage::default() };
        let mut request = tonic::Request::new(PublishRequest { messages: vec![message], ..PublishRequest::default() });
        request.metadata_mut().insert("authorization", self.login.clone());
        request
    }
}
