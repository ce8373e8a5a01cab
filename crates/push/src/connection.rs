//! HTTP/1.1 connections to allowed addresses.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::allow_list::AllowList;
use crate::body::Body;
use crate::config::Config;
use crate::destination::Destination;
use crate::dialer::Dialer;
use crate::error::{Error, Failure};
use crate::proxy::Proxy;
use crate::request::Confidential;
use crate::response;

/// The time allowed for a response's body. The status has already decided the outcome.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// The time within which a request finds out that the endpoint had already closed its connection.
const STALE_WITHIN: Duration = Duration::from_secs(1);
/// The size of a connection's buffers, which also limits a response's headers.
const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// The text that stands in for the response to a [`Confidential`] request.
const WITHHELD: &str = "the response is not stored, because it could quote the request's query or headers";

/// The destinations, the proxy and the certificate authorities that a node trusts.
#[derive(Debug)]
pub struct Trust {
    allow_list: AllowList,
    proxy: Option<Arc<Proxy>>,
    tls: Arc<ClientConfig>,
}

impl Trust {
    pub fn load(config: &Config) -> Result<Trust, Error> {
        let mut roots = RootCertStore::empty();
        if let Some(file) = &config.ca_file {
            roots = read_authorities(file).map_err(|error| Error::CaFile(file.clone(), error.to_string()))?;
        }
        if !config.allow.is_empty() {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(dwell_transport::crypto_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let proxy = Proxy::load(config)?.map(Arc::new);
        Ok(Trust { allow_list: AllowList::parse(&config.allow)?, proxy, tls: Arc::new(tls) })
    }

    /// Returns a dialer for a queue of `namespace`. Fails if no entry of the allow list covers the destination.
    pub fn dialer(&self, namespace: &str, to: &Destination) -> Result<Dialer, Error> {
        Ok(Dialer::new(to, self.allow_list.allowance(namespace, to)?, self.proxy.clone()))
    }
}

fn read_authorities(file: &Path) -> Result<RootCertStore, Box<dyn std::error::Error>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&std::fs::read(file)?) {
        roots.add(certificate?)?;
    }
    if roots.is_empty() { Err("it contains no PEM certificate".into()) } else { Ok(roots) }
}

/// An open connection. Dropping it closes the socket, even if the endpoint has stopped reading.
pub struct Connection {
    sender: http1::SendRequest<Body>,
    driver: AbortHandle,
}

impl Connection {
    async fn over(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<Connection, Failure> {
        let mut builder = http1::Builder::new();
        builder.max_buf_size(BUFFER_BYTES_MAX);
        let (sender, driver) = builder.handshake::<_, Body>(TokioIo::new(stream)).await?;
        Ok(Connection { sender, driver: tokio::spawn(driver).abort_handle() })
    }

    /// Reads and checks a response. Moves the connection into `kept` if it can take another request.
    async fn finish(
        mut self,
        response: Response<Incoming>,
        is_confidential: bool,
        kept: &mut Option<Connection>,
    ) -> Result<(), Failure> {
        let (head, body) = response.into_parts();
        let mut excerpt = Vec::new();
        // The connection never becomes ready if the endpoint has answered without reading the whole request.
        let is_reusable = async { response::drain(body, &mut excerpt).await && self.sender.ready().await.is_ok() };
        if timeout(BODY_TIMEOUT, is_reusable).await == Ok(true) {
            *kept = Some(self);
        }
        response::check(&head, if is_confidential { WITHHELD.as_bytes() } else { &excerpt })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// An HTTP client for one destination.
pub struct HttpClient {
    pub destination: Destination,
    dialer: Dialer,
    tls: Arc<ClientConfig>,
    timeout: Duration,
}

impl HttpClient {
    /// Creates a client for a queue of `namespace`. Fails if no entry of the allow list covers the destination.
    pub fn new(namespace: &str, destination: Destination, trust: &Trust, timeout: Duration) -> Result<Self, Error> {
        let dialer = trust.dialer(namespace, &destination)?;
        Ok(HttpClient { destination, dialer, tls: trust.tls.clone(), timeout })
    }

    /// Sends a request on the connection in `kept` or a new one. Leaves the connection there if it is reusable.
    ///
    /// Calls `prepare` only once it is connected, so that an unreachable endpoint holds no memory. The time that this
    /// call takes does not count towards the timeout.
    ///
    /// Sets `may_be_running` while a request may have reached the endpoint and has no response, so that the flag is also
    /// correct if the future is dropped.
    pub async fn send<F>(
        &self,
        kept: &mut Option<Connection>,
        may_be_running: &mut bool,
        prepare: impl Fn() -> F,
    ) -> Result<(), Failure>
    where
        F: Future<Output = Result<Request<Body>, Failure>>,
    {
        loop {
            let previous = kept.take().filter(|connection| !connection.sender.is_closed());
            let is_reused = previous.is_some();
            let started = Instant::now();
            let mut connection = match previous {
                Some(connection) => connection,
                // The state of a TLS handshake is large, and most requests do not need it.
                None => timeout(self.timeout, Box::pin(self.connect()))
                    .await
                    .map_err(|_| Failure::Timeout(self.timeout))??,
            };
            let remaining = self.timeout.saturating_sub(started.elapsed());
            let request = prepare().await?;
            let sent_at = Instant::now();
            if !self.dialer.allowance.allows_path(request.uri().path()) {
                return Err(Failure::InvalidMessage("its path may leave the prefix that `push_allow` permits".into()));
            }
            let is_confidential = request.extensions().get::<Confidential>().is_some();
            let is_earlier_unanswered = std::mem::replace(may_be_running, true);
            let result = timeout(remaining, connection.sender.send_request(request)).await;
            match result.map_err(|_| Failure::Timeout(self.timeout))? {
                Ok(response) => {
                    *may_be_running = is_earlier_unanswered;
                    return connection.finish(response, is_confidential, kept).await;
                }
                // A server may close an idle connection just as a request is sent. That must not use up an attempt.
                Err(error) if is_reused && !error.is_parse() && sent_at.elapsed() < STALE_WITHIN => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        let stream = self.dialer.dial().await?;
        if !self.destination.is_tls {
            return Connection::over(stream).await;
        }
        let name = ServerName::try_from(self.destination.host.clone()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(self.tls.clone()).connect(name, stream).await?;
        Connection::over(stream).await
    }
}

#[cfg(test)]
mod tests;
