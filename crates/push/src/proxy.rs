//! Tunnels through an HTTP proxy.
//!
//! Plain HTTP uses `CONNECT` too. A tunnel can name a checked address and keep the `Host` header, and the proxy's own
//! responses cannot be mistaken for the endpoint's.

use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderValue, Request};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::config::Config;
use crate::destination::Destination;
use crate::error::Error;
use crate::resolver::Resolver;

/// The limit of the headers of the proxy's response.
const BUFFER_BYTES_MAX: usize = 16 * 1024;

/// An HTTP proxy.
#[derive(Debug)]
pub struct Proxy {
    resolver: Resolver,
    /// Marked as sensitive, so that `Debug` omits it.
    authorization: Option<HeaderValue>,
}

impl Proxy {
    /// Returns the configured proxy, if there is one.
    pub fn load(config: &Config) -> Result<Option<Proxy>, Error> {
        let file = config.proxy_credentials_file.as_deref();
        let Some(url) = &config.proxy else {
            let unused = |file: &Path| Error::ProxyCredentials(file.to_owned(), "`push_proxy` is not set".to_owned());
            return file.map(unused).map_or(Ok(None), Err);
        };
        let address = Destination::parse(url).ok().filter(|it| !it.is_tls && it.path() == "/");
        let address = address.ok_or(Error::InvalidProxy)?;
        let read = |file: &Path| {
            read_authorization(file).map_err(|error| Error::ProxyCredentials(file.to_owned(), error.to_string()))
        };
        let authorization = file.map(read).transpose()?;
        Ok(Some(Proxy { resolver: Resolver::new(address.host, address.port), authorization }))
    }

    /// Opens a tunnel to `authority`, which is `HOST:PORT`.
    pub async fn tunnel(&self, authority: &str) -> io::Result<TokioIo<Upgraded>> {
        let mut request = Request::connect(authority).header(HOST, authority);
        if let Some(authorization) = &self.authorization {
            request = request.header(PROXY_AUTHORIZATION, authorization.clone());
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
        let stream = TcpStream::connect(self.resolver.resolve().await?.as_slice()).await?;
        stream.set_nodelay(true)?;
        let mut builder = http1::Builder::new();
        builder.max_buf_size(BUFFER_BYTES_MAX);
        let (mut sender, driver) = builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        let upgrade = async {
            let response = sender.send_request(request).await.map_err(io::Error::other)?;
            // The body is left out, because the queue's readers would see whatever the proxy echoes.
            if !response.status().is_success() {
                return Err(io::Error::other(format!("it answered {}", response.status())));
            }
            hyper::upgrade::on(response).await.map_err(io::Error::other)
        };
        let drive = async { driver.with_upgrades().await.map_err(io::Error::other) };
        let (tunnel, ()) = tokio::try_join!(upgrade, drive)?;
        Ok(TokioIo::new(tunnel))
    }
}

fn read_authorization(file: &Path) -> io::Result<HeaderValue> {
    let text = std::fs::read_to_string(file)?;
    let credentials = text.trim_end_matches(['\r', '\n']);
    if !credentials.contains(':') || credentials.contains(char::is_control) {
        return Err(io::Error::other("it must contain one line, `USER:PASSWORD`"));
    }
    let header = format!("Basic {}", BASE64_STANDARD.encode(credentials));
    let mut value = HeaderValue::try_from(header).map_err(io::Error::other)?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_appear_in_no_error_or_debug_output() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let load = |url: &str, credentials: &str| {
            std::fs::write(file.path(), credentials).unwrap();
            let proxy_credentials_file = Some(file.path().to_owned());
            Proxy::load(&Config { proxy: Some(url.to_owned()), proxy_credentials_file, ..Config::default() })
        };
        for (url, credentials) in [("http://a:secret@b", "a:b"), ("https://b", "a:b"), ("http://b", "secret")] {
            let error = load(url, credentials).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
        }
        let proxy = load("http://b:3128", "a:secret\n").unwrap().unwrap();
        assert!(!format!("{proxy:?}").contains("Basic"));
        assert_eq!(proxy.authorization.unwrap(), "Basic YTpzZWNyZXQ=");
    }
}
