//! The AMQP door of a node. It is a client of the API, and [calls the services of its own node](crate::within) without a connection.

use std::sync::Arc;

use dwell_amqp::{Cluster, Door, DoorOptions};
use dwell_client::{ClientOptions, LocalServices};
use dwell_flow::DeliveryMemory;
use dwell_transport::Incoming;
use prometheus::Registry;
use tokio_util::sync::DropGuard;

use crate::config::Config;
use crate::stop::Stopping;
use crate::within::Within;

/// Nobody looks at it: there is one way. It is of loopback, so that a login may be sent.
const ANY_ADDRESS: &str = "127.0.0.1:1";

/// The door, and those who come in, if it has a port.
pub(crate) struct AmqpDoor {
    door: Door,
    incoming: Option<Incoming>,
    occupied: DropGuard,
}

impl AmqpDoor {
    /// Errors: its metrics are registered already.
    pub fn new(
        config: &Config,
        incoming: Option<Incoming>,
        memory: DeliveryMemory,
        stopping: &Stopping,
        registry: &Registry,
    ) -> Result<AmqpDoor, prometheus::Error> {
        let options = DoorOptions {
            body_bytes_max: config.body_bytes_max,
            // Checked with the configuration.
            identity: config.amqp_identity.parse().unwrap_or_default(),
            takes_certificates: config.amqp_login_by_certificate,
            memory,
        };
        let door = Door::new(options, registry, stopping.begin_token())?;
        Ok(AmqpDoor { door, incoming, occupied: stopping.door_guard() })
    }

    /// Lets clients in to the services of the client port, until the node stops and they have left.
    pub async fn serve(self, services: LocalServices) {
        let _occupied = self.occupied;
        let Some(incoming) = self.incoming else { return };
        let way = move |remote| {
            let within = Within::new(services.clone(), remote);
            // The node passes on to the leader what it does not answer itself.
            ClientOptions::default().follow_leader(false).local_services(LocalServices::new(within))
        };
        self.door.serve(incoming, Cluster { addresses: vec![ANY_ADDRESS.to_owned()], way: Arc::new(way) }).await;
    }
}
