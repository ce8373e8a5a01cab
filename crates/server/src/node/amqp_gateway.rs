//! The node's embedded AMQP gateway, which is backed by [`NodeBroker`].

use std::sync::Arc;

use dwell_amqp::{Backend, DEFAULT_PORT, Gateway, GatewayOptions, ServeAmqp1, listen_on_loopback};
use dwell_pools::DeliveryMemory;
use dwell_transport::logging::list;
use dwell_transport::{Incoming, Transport};
use prometheus::Registry;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::admission::memory_budget::MemoryBudget;
use crate::config::Config;
use crate::lifecycle::shutdown::Shutdown;
use crate::node::error::ServerError;
use crate::router::admit::Router;
use crate::router::node_broker::NodeBroker;

/// Binds the AMQP port. Returns `None` if AMQP is disabled or the default port is unavailable.
///
/// # Errors
/// Fails if an explicitly configured address is unavailable.
pub(crate) async fn listen(config: &Config, transport: &dyn Transport) -> Result<Option<Incoming>, ServerError> {
    if !config.amqp_enabled {
        return Ok(None);
    }
    let (incoming, addresses) = match config.amqp_address {
        Some(address) => match transport.listen(address).await {
            Ok(incoming) => (incoming, vec![address]),
            Err(source) => return Err(ServerError::Listen { address, purpose: "AMQP", source }),
        },
        None => match listen_on_loopback(transport, DEFAULT_PORT).await {
            Ok(listening) => listening,
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot listen on the default AMQP port {DEFAULT_PORT}, so this node runs without AMQP; set \
                     `amqp_address` to use another port, or `amqp_enabled = false` to disable AMQP"
                );
                return Ok(None);
            }
        },
    };
    tracing::info!(addresses = list(&addresses), "listening for AMQP clients");
    Ok(Some(incoming))
}

/// The AMQP gateway and, if it is listening, its incoming connections.
pub(crate) struct AmqpGateway {
    gateway: Gateway,
    incoming: Option<Incoming>,
    occupied: DropGuard,
}

impl AmqpGateway {
    /// Creates the gateway.
    ///
    /// # Errors
    /// Fails if its metrics are already registered.
    pub fn new(
        config: &Config,
        incoming: Option<Incoming>,
        serve_amqp1: Option<ServeAmqp1>,
        memory: DeliveryMemory,
        stopping: &Shutdown,
        registry: &Registry,
    ) -> Result<AmqpGateway, prometheus::Error> {
        let options = GatewayOptions {
            body_bytes_max: config.body_bytes_max,
            // Parsing cannot fail, because `amqp_identity` was validated when the configuration was loaded.
            identity: config.amqp_identity.parse().unwrap_or_default(),
            accepts_certificates: config.amqp_certificate_auth,
            memory,
            serve_amqp1,
        };
        let gateway = Gateway::new(options, registry, stopping.begin_token())?;
        let budget = MemoryBudget::new(config);
        let gateway = gateway.with_publish_limits(budget.amqp).with_unacked_bytes_max(budget.amqp_unacked_bytes());
        Ok(AmqpGateway { gateway, incoming, occupied: stopping.gateway_guard() })
    }

    /// Serves AMQP clients until the node shuts down and all clients have disconnected.
    pub async fn serve(self, router: Arc<Router>, is_removed: watch::Receiver<bool>) {
        let _occupied = self.occupied;
        let Some(incoming) = self.incoming else { return };
        let broker = move |client| Arc::new(NodeBroker::new(router.clone(), client)) as _;
        self.gateway.with_removal(is_removed).serve(incoming, Backend::Node(Arc::new(broker))).await;
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::SocketAddr;

    use dwell_transport::Connection;
    use futures::future::BoxFuture;

    use super::*;

    /// A transport on which every port is in use.
    #[derive(Debug)]
    struct Occupied;

    impl Transport for Occupied {
        fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Connection>> {
            Box::pin(std::future::pending())
        }

        fn listen(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
            Box::pin(async { Err(io::Error::from(io::ErrorKind::AddrInUse)) })
        }
    }

    #[tokio::test]
    async fn a_port_in_use_is_fatal_only_if_it_was_configured() {
        assert!(matches!(listen(&Config::default(), &Occupied).await, Ok(None)));
        let explicit = Config { amqp_address: Some(([127, 0, 0, 1], DEFAULT_PORT).into()), ..Config::default() };
        assert!(matches!(listen(&explicit, &Occupied).await, Err(ServerError::Listen { .. })));
        assert!(matches!(listen(&Config { amqp_enabled: false, ..explicit }, &Occupied).await, Ok(None)));
    }
}
