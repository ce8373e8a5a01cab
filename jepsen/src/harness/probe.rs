//! HTTP and TCP probes for checking a node's status.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Timeout of one probe. It is long enough even if every packet is delayed by twice the maximum injected latency.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the `Date` header from a node's HTTP server. The header normally reflects the node's clock. If the clock
/// jumps backward, the header stays unchanged until the clock catches up.
pub(crate) async fn date_header(address: &str) -> Option<String> {
    let response = get(address, "/healthz").await?;
    let line =
        response.lines().find_map(|line| line.split_once(": ").filter(|(name, _)| name.eq_ignore_ascii_case("date")));
    line.map(|(_, date)| date.trim().to_owned())
}

/// Checks a node's `/readyz` endpoint, and returns the reason as an error if the node is not ready.
pub(crate) async fn ready(address: &str) -> Result<(), String> {
    let response = get(address, "/readyz").await.ok_or("its HTTP server is not responding")?;
    let is_ready = response.split_whitespace().nth(1) == Some("200");
    if is_ready { Ok(()) } else { Err(response.lines().last().unwrap_or_default().to_owned()) }
}

/// Sends an HTTP GET request and returns the raw response.
async fn get(address: &str, path: &str) -> Option<String> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = Vec::new();
        stream.take(1 << 20).read_to_end(&mut response).await?;
        std::io::Result::Ok(response)
    };
    let response = tokio::time::timeout(TIMEOUT, exchange).await.ok()?.ok()?;
    Some(String::from_utf8_lossy(&response).into_owned())
}

/// Measures the time to establish a TCP connection.
pub(crate) async fn connect_time(address: &str) -> Option<Duration> {
    let start = tokio::time::Instant::now();
    let connected = tokio::time::timeout(TIMEOUT, TcpStream::connect(address)).await;
    connected.ok()?.ok().map(|_| start.elapsed())
}
