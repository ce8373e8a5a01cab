//! A user who does his work, and notices when others do not let him.

use std::sync::Arc;
use std::time::Duration;

use dwell_proto::v1::messages_client::MessagesClient;
use dwell_proto::v1::{Message, PublishMessage, PublishRequest};
use dwell_transport::{Transport, connect};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};

use super::caller::login;

/// Five hundred publishes a second.
const PACE: Duration = Duration::from_millis(2);
/// Whoever waits longer for a confirm has none.
const PATIENCE: Duration = Duration::from_secs(10);

/// Publishes by way of one node, over one connection.
#[derive(Clone)]
pub struct Bystander {
    client: MessagesClient<Channel>,
    login: MetadataValue<Ascii>,
}

/// How long confirms took.
pub struct Waits {
    pub p99: Duration,
    pub longest: Duration,
    /// Refused, or without a confirm for [`PATIENCE`].
    pub failed: usize,
    /// Why one of them has.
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

    /// Publishes for so long, and waits for the last confirm.
    pub async fn publish(self, period: Duration) -> Waits {
        let (begun, mut under_way) = (Instant::now(), JoinSet::new());
        let mut pace = tokio::time::interval(PACE);
        while begun.elapsed() < period {
            pace.tick().await;
            let (mut client, request) = (self.client.clone(), self.request());
            under_way.spawn(async move {
                let since = Instant::now();
                let confirmed = tokio::time::timeout(PATIENCE, client.publish(request)).await;
                let confirmed = confirmed.map_err(|_| "no confirm".to_owned())?;
                confirmed.map(|_| since.elapsed()).map_err(|status| status.message().to_owned())
            });
        }
        let taken = under_way.join_all().await;
        let all = taken.len();
        let failed = taken.iter().filter(|taken| taken.is_err()).count();
        let reason = taken.iter().find_map(|taken| taken.clone().err());
        let mut taken: Vec<Duration> = taken.into_iter().map(|taken| taken.unwrap_or(PATIENCE)).collect();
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
