//! A temporary HTTP server that reports a pod's liveness, readiness and bootstrap phase until the Dwell node starts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use dwell_server::{ENROLMENT_PATH, ENROLMENT_STARTED};
use dwell_storage::data_directory::enrolment::Phase;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::bootstrap::PeerPhase;

/// The timeout for probing a pod. A pod that times out is probed again in the next round.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const EMPTY: &str = "empty\n";
const BOOTSTRAP: &str = "founding\n";

/// The bootstrap phase, and the reason why the pod is not ready.
#[derive(Debug, Clone, Default)]
struct Status {
    phase: Option<Phase>,
    reason: String,
}

/// An HTTP server for the pod's status. Dropping it stops the server.
pub struct StatusServer {
    status: Arc<watch::Sender<Status>>,
    server: JoinHandle<()>,
}

impl StatusServer {
    /// Binds `address` and starts serving.
    pub async fn listen(address: SocketAddr) -> std::io::Result<StatusServer> {
        let listener = TcpListener::bind(address).await?;
        let status = Arc::new(watch::Sender::new(Status::default()));
        let (ready, enrolment) = (status.clone(), status.clone());
        let routes = Router::new()
            // Always pass the liveness probe. Restarting a pod that is waiting for other pods would not help.
            .route("/healthz", get(async || "ok\n"))
            .route(
                "/readyz",
                get(async move || (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", ready.borrow().reason))),
            )
            .route(ENROLMENT_PATH, get(async move || phase_text(enrolment.borrow().phase)));
        let server = tokio::spawn(async move {
            if let Err(error) = axum::serve(listener, routes).await {
                tracing::error!(%error, "the HTTP status server failed");
            }
        });
        Ok(StatusServer { status, server })
    }

    /// Sets the bootstrap phase that is reported to other pods. The caller must persist the phase first.
    pub fn set_status(&self, phase: Option<Phase>, reason: &str) {
        let status = Status { phase, reason: reason.to_owned() };
        let before = self.status.send_replace(status);
        if before.reason != reason {
            tracing::info!("{reason}");
        }
    }

    /// Stops the server and releases its port.
    pub async fn stop(mut self) {
        self.server.abort();
        let _ = (&mut self.server).await;
    }
}

impl Drop for StatusServer {
    fn drop(&mut self) {
        self.server.abort();
    }
}

fn phase_text(phase: Option<Phase>) -> &'static str {
    match phase {
        None => EMPTY,
        Some(Phase::Bootstrap) => BOOTSTRAP,
        Some(Phase::Started) => ENROLMENT_STARTED,
    }
}

/// Queries another pod's bootstrap phase. Returns `None` if the pod does not send a valid response.
pub async fn probe(http_address: &str) -> Option<PeerPhase> {
    match dwell_local_cluster::http_get(http_address, ENROLMENT_PATH, ANSWER_TIMEOUT).await {
        Ok((200, body)) if body == EMPTY => Some(PeerPhase::Empty),
        Ok((200, body)) if body == BOOTSTRAP => Some(PeerPhase::Bootstrap),
        Ok((200, body)) if body == ENROLMENT_STARTED => Some(PeerPhase::Started),
        Ok((code, body)) => {
            tracing::debug!(http_address, code, body, "unexpected response to a pod probe");
            None
        }
        Err(error) => {
            tracing::debug!(error, "pod probe failed");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn a_waiting_pod_is_live_but_not_ready_and_reports_its_phase() {
        let free = (std::net::Ipv4Addr::LOCALHOST, dwell_local_cluster::free_ports(1).unwrap()[0]).into();
        let server = StatusServer::listen(free).await.unwrap();
        let address = free.to_string();
        for (phase, answer) in [
            (None, PeerPhase::Empty),
            (Some(Phase::Bootstrap), PeerPhase::Bootstrap),
            (Some(Phase::Started), PeerPhase::Started),
        ] {
            server.set_status(phase, "waiting for the pods [1]");
            assert_eq!(probe(&address).await, Some(answer));
        }
        assert_eq!(dwell_local_cluster::http_get(&address, "/healthz", TIMEOUT).await.unwrap().0, 200);
        let not_ready = dwell_local_cluster::http_get(&address, "/readyz", TIMEOUT).await.unwrap();
        assert_eq!(not_ready, (503, "waiting for the pods [1]\n".to_owned()));
        server.stop().await;
        assert_eq!(probe(&address).await, None);
        TcpListener::bind(free).await.unwrap();
    }
}
