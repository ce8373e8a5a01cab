//! One connection's view of the queues and exchanges.

use dwell_client::Client;

use super::exclusive_queues::ExclusiveQueues;

/// The queues, exchanges and bindings of a namespace, as one connection may use them. Cheap to clone.
///
/// Failures have RabbitMQ's reply codes and, where clients depend on it, its wording.
#[derive(Debug, Clone)]
pub struct Topology {
    pub(super) client: Client,
    pub(super) user: String,
    pub(super) exclusive: ExclusiveQueues,
}

impl Topology {
    /// Creates the view of a connection of `user`, whose requests go through `client`.
    pub(crate) fn new(client: Client, user: String) -> Topology {
        Topology { exclusive: ExclusiveQueues::new(client.clone()), client, user }
    }

    /// Returns the client for calls that the audit log attributes to this connection.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Deletes all of the connection's exclusive queues.
    pub(crate) async fn delete_exclusive_queues(&self) {
        self.exclusive.delete().await;
    }
}
