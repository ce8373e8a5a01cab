//! Calls as no client library makes them: unfinished, or with answers that nobody reads.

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

/// Where the harm comes from: another address than everybody else's.
pub const SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
/// What an answer may hold that is not read, of a call and of all together: the rest waits at the node.
const WINDOW_BYTES: u32 = 64 * 1024;

/// The login of a user, as metadata has it.
pub fn login(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

/// One connection to one node.
#[derive(Clone)]
pub struct Caller {
    channel: Channel,
    /// None: nobody.
    login: Option<String>,
}

impl Caller {
    /// Connects.
    pub async fn connect(address: &str, login: Option<String>) -> anyhow::Result<Caller> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .local_address(Some(SOURCE))
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        Ok(Caller { channel: endpoint.connect().await?, login })
    }

    /// Sends [`framed`] messages, or a part of one, after which more could come or not. The answer is there to be read.
    pub async fn send(&self, method: &str, bytes: Bytes, goes_on: bool) -> anyhow::Result<Response<Body>> {
        let first = stream::iter([Ok::<_, Infallible>(http_body::Frame::data(bytes))]);
        let body = if goes_on {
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

/// A message as gRPC sends it: not compressed, and after its length.
pub fn framed(message: &impl prost::Message) -> Bytes {
    let message = message.encode_to_vec();
    let mut bytes = BytesMut::with_capacity(5 + message.len());
    bytes.put_u8(0);
    bytes.put_u32(message.len() as u32);
    bytes.put_slice(&message);
    bytes.freeze()
}
