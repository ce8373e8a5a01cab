//! A raw client that leaves requests unfinished or responses unread.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{BufMut as _, Bytes, BytesMut};
use futures::StreamExt as _;
use futures::stream;
use http::{Request, Response};
use http_body_util::StreamBody;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt as _;

/// The attacker's source address, which no other client uses.
pub const SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
/// The HTTP/2 flow-control window, per stream and per connection. Once the window is full, the node has to buffer any
/// further response data.
const WINDOW_BYTES: u32 = 64 * 1024;

/// Returns the `authorization` metadata value for a user.
pub fn login(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

/// A low-level gRPC client with a single connection to one node.
#[derive(Clone)]
pub struct RawClient {
    channel: Channel,
    /// The `authorization` header value, or `None` for unauthenticated requests.
    login: Option<String>,
}

impl RawClient {
    /// Connects to `address` from the attacker's source address.
    pub async fn connect(address: &str, login: Option<String>) -> anyhow::Result<RawClient> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .local_address(Some(SOURCE))
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        Ok(RawClient { channel: endpoint.connect().await?, login })
    }

    /// Calls `method` with `bytes` as the request body, and returns the response without reading its body.
    ///
    /// `bytes` holds messages encoded by [`framed`], and may be truncated. If `keep_open` is set, the request stream is
    /// never closed.
    pub async fn send(&self, method: &str, bytes: Bytes, keep_open: bool) -> anyhow::Result<Response<Body>> {
        let first = stream::iter([Ok::<_, Infallible>(http_body::Frame::data(bytes))]);
        let body = if keep_open {
            Body::new(StreamBody::new(first.chain(stream::pending())))
        } else {
            Body::new(StreamBody::new(first))
        };
        let mut request = Request::post(format!("http://node{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Some(login) = &self.login {
            request = request.header("authorization", login);
        }
        Ok(self.channel.clone().oneshot(request.body(body)?).await?)
    }
}

/// Encodes a message as an uncompressed, length-prefixed gRPC frame.
pub fn framed(message: &impl prost::Message) -> Bytes {
    let message = message.encode_to_vec();
    let mut bytes = BytesMut::with_capacity(5 + message.len());
    bytes.put_u8(0);
    bytes.put_u32(message.len() as u32);
    bytes.put_slice(&message);
    bytes.freeze()
}
