//! Recalls orders by ID, and checks the outcomes.

use anyhow::{Context as _, ensure};
use dwell_client::{Client, MutationOutcome, Target};
use dwell_proto::v1;
use dwell_proto::v1::inventory_client::InventoryClient;
use tonic::transport::Channel;

use super::order::QUEUE;

/// A way to send recalls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Api {
    /// One `Inventory.Recall` call per ID, through the generated stubs. Every build supports it.
    Unary,
    /// The Rust client, which may use requests that another build lacks.
    Client,
}

/// A connection for recalls.
pub enum Recaller {
    /// See [`Api::Unary`].
    Unary(InventoryClient<Channel>),
    /// See [`Api::Client`].
    Client(Client),
}

impl Recaller {
    /// Connects to the first node of `client`.
    pub async fn connect(api: Api, client: Client) -> anyhow::Result<Recaller> {
        match api {
            Api::Unary => {
                let address = client.addresses().into_iter().next().context("the client has no address")?;
                Ok(Recaller::Unary(InventoryClient::connect(format!("http://{address}")).await?))
            }
            Api::Client => Ok(Recaller::Client(client)),
        }
    }

    /// Recalls an order that must be pending.
    pub async fn recall(&self, id: &str) -> anyhow::Result<()> {
        let outcome = self.try_recall(id).await?;
        ensure!(outcome == MutationOutcome::Done, "the recall of the pending order {id} had the outcome {outcome:?}");
        Ok(())
    }

    /// Recalls an order and returns the outcome.
    pub async fn try_recall(&self, id: &str) -> anyhow::Result<MutationOutcome> {
        let outcomes: Vec<MutationOutcome> = match self {
            Recaller::Unary(inventory) => {
                let by = Some(v1::target::By::MessageId(id.to_owned()));
                let target = Some(v1::Target { queue: QUEUE.to_owned(), by, ..Default::default() });
                let response = inventory.clone().recall(v1::RecallRequest { target, producer: None }).await?;
                response.get_ref().mutated.iter().map(v1::MutationResult::outcome).collect()
            }
            Recaller::Client(client) => {
                let mutation = client.recall(Target::message_id(QUEUE, id)).await?;
                mutation.mutated.iter().map(|result| result.outcome).collect()
            }
        };
        ensure!(outcomes.len() == 1, "the recall of order {id} had the outcomes {outcomes:?} instead of one");
        Ok(outcomes[0])
    }
}
