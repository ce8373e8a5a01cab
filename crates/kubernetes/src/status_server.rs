//! A temporary HTTP server that reports a pod's liveness, readiness and bootstrap phase until the Dwell node starts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use dwell_server::{ENROLMENT_PATH, ENROLMENT_STARTED, READY_FOR_DEFAULT_PATH};
use dwell_storage::data_directory::enrolment::Phase;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::bootstrap::PeerPhase;

/// The timeout for probing a pod. A pod that times out is probed again in the next round.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const EMPTY: &str = "empty\n";
const BOOTSTRAP: &str = "founding\n";
/// The prefix of the cluster ID that a restored pod reports in the bootstrap phase.
const RESTORED: &str = "restored ";

/// The bootstrap phase, and the reason why the pod is not ready.
#[derive(Debug, Clone, Default)]
struct Status {
    phase: Option<Phase>,
    restored_id: Option<u64>,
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
        let ready = status.clone();
        let enrolment = status.clone();
        let routes = Router::new()
            // Always pass the liveness probe. Restarting a pod that is waiting for other pods would not help.
            .route("/healthz", get(async || "ok\n"))
            .route(
                "/readyz",
                get(async move || (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", ready.borrow().reason))),
            )
            .route(ENROLMENT_PATH, get(async move || phase_text(&enrolment.borrow())));
        let server = tokio::spawn(async move {
            if let Err(error) = axum::serve(listener, routes).await {
                tracing::error!(%error, "the HTTP status server failed");
            }
        });
        Ok(StatusServer { status, server })
    }

    /// Sets the bootstrap phase and restored cluster ID that are reported to other pods. Both must be durable first.
    pub fn set_status(&self, phase: Option<Phase>, restored_id: Option<u64>, reason: &str) {
        let status = Status { phase, restored_id, reason: reason.to_owned() };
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

fn phase_text(status: &Status) -> String {
    match (status.phase, status.restored_id) {
        (None, _) => EMPTY.to_owned(),
        (Some(Phase::Bootstrap), None) => BOOTSTRAP.to_owned(),
        (Some(Phase::Bootstrap), Some(id)) => format!("{RESTORED}{id}\n"),
        (Some(Phase::Started), _) => ENROLMENT_STARTED.to_owned(),
    }
}

/// Queries another pod's bootstrap phase. Returns `None` if the pod does not send a valid response.
pub async fn probe(http_address: &str) -> Option<PeerPhase> {
    match http_get(http_address, ENROLMENT_PATH).await {
        Ok((200, body)) if body == EMPTY => Some(PeerPhase::Empty),
        Ok((200, body)) if body == BOOTSTRAP => Some(PeerPhase::Bootstrap),
        Ok((200, body)) if body == ENROLMENT_STARTED => Some(PeerPhase::Started),
        Ok((200, body)) if body.starts_with(RESTORED) => {
            body[RESTORED.len()..].trim().parse().ok().map(PeerPhase::Restored)
        }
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

/// Returns whether a pod is ready, and counts toward the majority of `default`.
pub async fn is_ready(http_address: &str) -> bool {
    matches!(http_get(http_address, READY_FOR_DEFAULT_PATH).await, Ok((200, _)))
}

async fn http_get(http_address: &str, path: &str) -> Result<(u16, String), String> {
    let discovered = dwell_transport::discovered_address(http_address).map(|address| address.to_string());
    dwell_local_cluster::http_get(discovered.as_deref().unwrap_or(http_address), path, ANSWER_TIMEOUT).await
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
        for (phase, restored_id, answer) in [
            (None, None, PeerPhase::Empty),
            (Some(Phase::Bootstrap), None, PeerPhase::Bootstrap),
            (Some(Phase::Bootstrap), Some(7), PeerPhase::Restored(7)),
            (Some(Phase::Started), None, PeerPhase::Started),
        ] {
            server.set_status(phase, restored_id, "waiting for the pods [1]");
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
