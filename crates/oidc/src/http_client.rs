//! Sends requests to the provider, with limits on time and size.

use std::io;
use std::path::Path;
use std::time::Duration;

use dwell_server::is_secure_url;
use futures::future::BoxFuture;
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse, IssuerUrl};
use reqwest::Certificate;
use reqwest::redirect::Policy;

const TIMEOUT: Duration = Duration::from_secs(10);
pub const RESPONSE_BYTES_MAX: usize = 256 * 1024;

/// An HTTP client that follows no redirects and sends no plaintext beyond loopback.
pub struct HttpClient(reqwest::Client);

impl HttpClient {
    /// Creates a client that trusts the CAs in `ca_file`, or else those of the system.
    pub fn new(issuer: &IssuerUrl, ca_file: Option<&Path>) -> io::Result<HttpClient> {
        // This fails only if a default is already installed.
        let _ = dwell_transport::crypto_provider().install_default();
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("dwell/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .timeout(TIMEOUT)
            // Logins are rare, and a request that meets a closed connection cannot be repeated with the same code.
            .pool_max_idle_per_host(0);
        builder = if issuer.url().scheme() == "https" { builder.https_only(true) } else { builder.no_proxy() };
        if let Some(file) = ca_file {
            let authorities = Certificate::from_pem_bundle(&std::fs::read(file)?).map_err(io::Error::other)?;
            if authorities.is_empty() {
                return Err(io::Error::other(format!("{} contains no PEM certificate", file.display())));
            }
            builder = builder.tls_certs_only(authorities);
        }
        builder.build().map(HttpClient).map_err(io::Error::other)
    }

    async fn send(&self, request: HttpRequest) -> io::Result<HttpResponse> {
        let url = request.uri().to_string();
        require_secure(&url)?;
        let request = reqwest::Request::try_from(request).map_err(io::Error::other)?;
        let mut incoming = self.0.execute(request).await.map_err(io::Error::other)?;
        let mut response = HttpResponse::default();
        *response.status_mut() = incoming.status();
        *response.headers_mut() = std::mem::take(incoming.headers_mut());
        while let Some(chunk) = incoming.chunk().await.map_err(io::Error::other)? {
            if response.body().len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(io::Error::other(format!("the response of {url} exceeds {RESPONSE_BYTES_MAX} bytes")));
            }
            response.body_mut().extend_from_slice(&chunk);
        }
        Ok(response)
    }
}

impl<'c> AsyncHttpClient<'c> for HttpClient {
    type Error = io::Error;
    type Future = BoxFuture<'c, io::Result<HttpResponse>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(self.send(request))
    }
}

/// Fails unless an endpoint uses HTTPS or is on loopback.
pub fn require_secure(url: &str) -> io::Result<()> {
    if is_secure_url(url) { Ok(()) } else { Err(io::Error::other(format!("the endpoint {url} must use HTTPS"))) }
}
