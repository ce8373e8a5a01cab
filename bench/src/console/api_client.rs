//! A client for the HTTP API.

use bytes::Bytes;
use dwell_local_cluster::LocalNode;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

/// A client for one node. Like a browser, it reuses its connections.
pub struct ApiClient {
    client: Client<HttpConnector, Empty<Bytes>>,
    address: String,
}

impl ApiClient {
    /// Creates a client that connects on first use.
    pub fn new(node: &LocalNode) -> ApiClient {
        ApiClient { client: Client::builder(TokioExecutor::new()).build_http(), address: node.api_address() }
    }

    /// Returns the response body for a path below `/api/v1`. Fails if the status is not a success.
    pub async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        let response = self.client.get(format!("http://{}/api/v1{path}", self.address).parse()?).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        anyhow::ensure!(status.is_success(), "GET {path} returned {status}: {}", String::from_utf8_lossy(&body));
        Ok(body)
    }

    /// Returns the timeline of all queues, as JSON.
    pub async fn timeline(&self, span: &str) -> anyhow::Result<Bytes> {
        self.get(&format!("/timeline?span={span}&time_zone=Asia/Kathmandu")).await
    }
}
