//! Accepts HTTP/1.1 connections and routes their requests.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::get;
use dwell_transport::{Connection, ConnectionLimiter, Incoming};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus::Registry;
use tokio::task::JoinSet;
use tokio_io_timeout::TimeoutWriter;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

use crate::backend::Backend;
use crate::metrics::{self, Metrics};
use crate::state::{App, Options};
use crate::{browser_policy, console, keep_alive, management, proxies, v1};

/// The default port of the HTTP API and the web console.
pub const DEFAULT_PORT: u16 = 7604;
/// The time that a connection may wait for the headers of its next request. It exceeds the 60 seconds for which common
/// proxies reuse an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// The time that a client may go without reading any of a response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of a connection's read buffer, which also limits the request line and headers.
const BUFFER_BYTES: usize = 32 * 1024;

/// The server for the HTTP API and the web console.
pub struct Server {
    options: Options,
    metrics: Metrics,
}

impl Server {
    /// Creates the server.
    ///
    /// # Errors
    /// Fails if its metrics are already registered.
    pub fn new(options: Options, registry: &Registry) -> prometheus::Result<Server> {
        Ok(Server { options, metrics: Metrics::register(registry)? })
    }

    /// Serves connections until `shutdown` is cancelled and the requests in flight have been answered.
    pub fn serve(
        self,
        mut incoming: Incoming,
        backend: Arc<dyn Backend>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        let routes = self.routes(backend);
        let accept = async move {
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    () = shutdown.cancelled() => break,
                    Some(_) = connections.join_next() => {}
                    Some(accepted) = incoming.next() => if let Ok(connection) = accepted {
                        connections.spawn(serve_connection(connection, routes.clone(), shutdown.clone()));
                    }
                }
            }
            drop(incoming);
            while connections.join_next().await.is_some() {}
        };
        accept.boxed()
    }

    fn routes(self, backend: Arc<dyn Backend>) -> Router {
        // Like any other address, a proxy gets at most half of the port's connections.
        let proxied = ConnectionLimiter::new(self.options.connections_max.div_ceil(2));
        let app = Arc::new(App { options: self.options, backend, proxied });
        Router::new()
            .merge(v1::routes(&app))
            .merge(management::routes(&app))
            .fallback_service(get(console::serve))
            .layer(from_fn_with_state(app.clone(), proxies::resolve))
            .layer(from_fn_with_state(app.clone(), browser_policy::enforce))
            .layer(from_fn_with_state(self.metrics, metrics::record))
            .layer(from_fn(keep_alive::close_if_unread))
            .with_state(app)
    }
}

async fn serve_connection(connection: Connection, routes: Router, shutdown: CancellationToken) {
    let client = connection.remote().clone();
    let service = hyper::service::service_fn(move |mut request| {
        request.extensions_mut().insert(client.clone());
        routes.clone().oneshot(request)
    });
    let mut connection = TimeoutWriter::new(connection);
    connection.set_timeout(Some(WRITE_TIMEOUT));
    let mut builder = http1::Builder::new();
    // Without `writev`, hyper would copy each response into a buffer that no memory reservation covers.
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(BUFFER_BYTES).writev(true);
    let mut serving = pin!(builder.serve_connection(TokioIo::new(Box::pin(connection)), service));
    let result = match shutdown.run_until_cancelled(&mut serving).await {
        Some(result) => result,
        None => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "an HTTP connection ended with an error");
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_nothing_is_disconnected() {
        let (mut client, server) = tokio::io::duplex(1024);
        client.write_all(&b"GET / HTTP/1.1\r\n\r\n".repeat(10)).await.unwrap();
        let routes = Router::new().route("/", get(async || vec![0_u8; 100_000]));
        let serving = serve_connection(Connection::new(server), routes, CancellationToken::new());
        tokio::time::timeout(WRITE_TIMEOUT + Duration::from_secs(1), serving).await.unwrap();
    }
}
