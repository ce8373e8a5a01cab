//! The AMQP door of a node. It is a client of the API, and reaches the services of its own node without a socket.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use dwell_amqp::{Cluster, Door};
use dwell_client::ClientOptions;
use dwell_transport::{Connection, Incoming, Remote, Transport};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use prometheus::Registry;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::config::Config;
use crate::node::ServerError;
use crate::stop::Stopping;

/// What may be under way between the door and the services, each way, for each user.
const PIPE_BYTES: usize = 1024 * 1024;
/// Connections of the door that wait to be served.
const ARRIVALS: usize = 64;
/// Nobody looks at it: there is one way.
const ANY_ADDRESS: &str = "127.0.0.1:1";

/// A way to the services of this node, as if through the client port.
#[derive(Debug, Clone)]
struct Within {
    arrivals: mpsc::Sender<Connection>,
    /// Where the client of AMQP comes from, if it is one.
    from: Option<SocketAddr>,
}

impl Transport for Within {
    fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Connection>> {
        let Within { arrivals, from } = self.clone();
        Box::pin(async move {
            let (near, far) = tokio::io::duplex(PIPE_BYTES);
            let far = Connection::new(far).with(Remote { address: from, ..Remote::default() });
            arrivals.send(far).await.map_err(|_| io::Error::from(io::ErrorKind::ConnectionRefused))?;
            Ok(Connection::new(near))
        })
    }

    fn listen(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn is_secure(&self) -> bool {
        true
    }
}

/// The door, and those who come in.
pub(crate) struct AmqpDoor {
    door: Door,
    incoming: Option<Incoming>,
}

impl AmqpDoor {
    /// Listens, if there is an address for it. What the door itself asks comes in with `clients`.
    pub async fn open(
        config: &Config,
        transport: &Arc<dyn Transport>,
        clients: Incoming,
        stopping: &Stopping,
        registry: &Registry,
    ) -> Result<(AmqpDoor, Incoming), ServerError> {
        let incoming = match config.amqp_address {
            Some(address) => Some(transport.listen(address).await.map_err(|source| ServerError::Listen {
                address,
                purpose: "AMQP",
                source,
            })?),
            None => None,
        };
        let (arrivals, within) = mpsc::channel(ARRIVALS);
        let way = move |from| {
            let within = Within { arrivals: arrivals.clone(), from };
            // The node passes on to the leader what it does not answer itself.
            ClientOptions::default().follow_leader(false).transport(within)
        };
        let cluster = Cluster { addresses: vec![ANY_ADDRESS.to_owned()], way: Arc::new(way) };
        let door = Door::new(cluster, config.body_bytes_max, registry, stopping.begin_token())?;
        let clients = stream::select(clients, ReceiverStream::new(within).map(Ok)).boxed();
        Ok((AmqpDoor { door, incoming }, clients))
    }

    /// Lets clients in, until the node stops.
    pub async fn serve(self) {
        if let Some(incoming) = self.incoming {
            self.door.serve(incoming).await;
        }
        std::future::pending().await
    }
}
