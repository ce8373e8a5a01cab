//! gRPC channels over any [`Transport`].

use std::io;
use std::sync::Arc;

use http::Uri;
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint, Error};
use tower::service_fn;

use crate::connection::{Connection, Transport};

/// The maximum HTTP/2 frame size to advertise, in bytes.
///
/// Each frame needs a system call. With the default frame size of 16 KiB, these calls account for an eighth of the cost
/// of sending a large message. Larger frames reduce this overhead, but very large frames would delay other streams.
pub const FRAME_BYTES_MAX: u32 = 256 * 1024;

/// Connects to `endpoint` over `transport`, ignoring the endpoint's TCP settings.
pub async fn connect(endpoint: &Endpoint, transport: &Arc<dyn Transport>) -> Result<Channel, Error> {
    let transport = transport.clone();
    endpoint.connect_with_connector(service_fn(move |uri| dial(transport.clone(), uri))).await
}

/// Returns a channel that connects over `transport` on first use and reconnects after failures.
pub fn connect_lazily(endpoint: &Endpoint, transport: &Arc<dyn Transport>) -> Channel {
    let transport = transport.clone();
    endpoint.connect_with_connector_lazy(service_fn(move |uri| dial(transport.clone(), uri)))
}

async fn dial(transport: Arc<dyn Transport>, uri: Uri) -> io::Result<TokioIo<Connection>> {
    let authority = uri.authority().map(|authority| authority.as_str().to_owned()).unwrap_or_default();
    transport.connect(authority).await.map(TokioIo::new)
}
