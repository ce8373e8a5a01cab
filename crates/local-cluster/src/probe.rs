//! HTTP and gRPC probes of a running node.

use std::time::Duration;

use dwell_proto::v1::cluster_client::ClusterClient;
use dwell_proto::v1::{GetClusterStatusRequest, GetClusterStatusResponse};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;

/// The maximum response size. This is much larger than a node's metrics output.
const RESPONSE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Sends an HTTP GET request for `path`, and returns the status code and body.
///
/// # Errors
///
/// Returns a description of the failure if no valid response arrives within `timeout`.
pub async fn http_get(address: &str, path: &str, timeout: Duration) -> Result<(u16, String), String> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        // With HTTP/1.0, the response is not chunked and ends when the connection closes.
        let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = Vec::new();
        stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
        std::io::Result::Ok(response)
    };
    let response = tokio::time::timeout(timeout, exchange)
        .await
        .map_err(|_| format!("no response from http://{address}{path} within {timeout:?}"))?
        .map_err(|error| format!("http://{address}{path}: {error}"))?;
    parse_response(&response).ok_or_else(|| format!("http://{address}{path}: not an HTTP response"))
}

fn parse_response(response: &[u8]) -> Option<(u16, String)> {
    let text = String::from_utf8_lossy(response);
    let (head, body) = text.split_once("\r\n\r\n")?;
    let code = head.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.trim().parse().ok()?;
    Some((code, body.to_owned()))
}

/// Returns the cluster status as reported by the node at `address`.
pub(crate) async fn status(address: &str, timeout: Duration) -> Result<GetClusterStatusResponse, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
    let exchange = async {
        let channel = endpoint.connect().await.map_err(|error| format!("{address}: {error}"))?;
        let response = ClusterClient::new(channel).get_cluster_status(GetClusterStatusRequest {}).await;
        response.map(tonic::Response::into_inner).map_err(|status| format!("{address}: {status}"))
    };
    // The endpoint's own timeouts do not cover the HTTP/2 handshake, which hangs if the process is paused.
    tokio::time::timeout(timeout, exchange)
        .await
        .unwrap_or_else(|_| Err(format!("no response from {address} within {timeout:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_status_and_body_of_a_response() {
        let response = b"HTTP/1.0 503 Service Unavailable\r\ncontent-length: 9\r\n\r\nno leader";
        assert_eq!(parse_response(response), Some((503, "no leader".to_owned())));
        assert_eq!(parse_response(b"SSH-2.0-OpenSSH"), None);
    }

    #[tokio::test]
    async fn a_silent_server_times_out() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let timeout = Duration::from_millis(100);
        assert!(http_get(&address, "/readyz", timeout).await.is_err());
        assert!(status(&address, timeout).await.is_err());
    }
}
