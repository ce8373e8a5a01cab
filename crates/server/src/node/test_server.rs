//! A throwaway node with a manual clock, for testing applications.
//!
//! This module is the only way to give a node a manual clock. It accepts no [`Config`], so no setting can enable that
//! clock on a node that has peers, existing data or a public address.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::clock::ManualClock;
use dwell_consensus::group::Group;
use dwell_transport::{Connection, Incoming, Tcp, Transport};
use futures::future::{BoxFuture, join_all};
use prometheus::Registry;

use super::Node;
use super::environment::{Environment, Extensions};
use super::error::ServerError;
use crate::broker::validate;
use crate::config::Config;

const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A single node on free loopback ports. Each namespace has its own clock, which only `Time.AdvanceClock` moves.
pub struct TestServer {
    /// The address for gRPC clients.
    pub client_address: SocketAddr,
    /// The address for AMQP clients.
    pub amqp_address: SocketAddr,
    node: Node,
}

impl TestServer {
    /// Creates `data_dir`, starts the node and waits until it has formed a cluster. The caller removes the directory.
    ///
    /// Each namespace's clock starts at `start_at_ms`, in milliseconds since the Unix epoch, or else at the system time
    /// when the namespace is created.
    ///
    /// # Errors
    ///
    /// Fails if `data_dir` exists, or if `start_at_ms` is outside the years 2020 to 9999.
    pub fn start(
        data_dir: PathBuf,
        start_at_ms: Option<i64>,
        extensions: Extensions,
    ) -> BoxFuture<'static, Result<TestServer, ServerError>> {
        Box::pin(TestServer::start_inner(data_dir, start_at_ms, extensions))
    }

    async fn start_inner(
        data_dir: PathBuf,
        start_at_ms: Option<i64>,
        extensions: Extensions,
    ) -> Result<TestServer, ServerError> {
        let start_ms = start_at_ms
            .map(|at_ms| validate::cluster_time("start_at_ms", at_ms).map_err(|_| ServerError::StartTime(at_ms)))
            .transpose()?;
        std::fs::create_dir(&data_dir)?;
        let clients = LoopbackPort::bind()?;
        let amqp = LoopbackPort::bind()?;
        let peers = LoopbackPort::bind()?;
        let client_address = clients.0.local_addr()?;
        let amqp_address = amqp.0.local_addr()?;
        let config = Config {
            data_dir,
            client_address,
            amqp_address: Some(amqp_address),
            peer_address: peers.0.local_addr()?,
            ..Config::default()
        };
        let environment = Environment {
            client_transport: Arc::new(clients),
            amqp_transport: Arc::new(amqp),
            peer_transport: Arc::new(peers),
            extensions,
            ..Environment::default()
        };
        let clock = Some(ManualClock::new(start_ms));
        let node = Box::pin(Node::start_inner(config, environment, Registry::new(), clock)).await?;
        let group = node.group().clone();
        tokio::select! {
            () = formed(&group) => Ok(TestServer { client_address, amqp_address, node }),
            failure = group.stopped() => Err(ServerError::Stopped(failure)),
        }
    }

    /// Returns the dependencies of the `default` namespace's handlers.
    #[cfg(test)]
    pub(crate) fn resources(&self) -> &crate::broker::resources::Resources {
        &self.node.resources
    }

    /// Serves clients until `stop` completes or storage fails. Does not wait for calls in progress.
    pub fn serve(self, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, Result<(), ServerError>> {
        let replicas = self.node.host.replicas.clone();
        let serving = self.node.serve();
        Box::pin(async move {
            let outcome = tokio::select! {
                served = serving => served,
                () = stop => Ok(()),
            };
            join_all(replicas.groups().iter().map(Group::stop)).await;
            outcome
        })
    }
}

/// Waits until the cluster has an ID.
async fn formed(group: &Group) {
    while group.identity.id().is_none() {
        tokio::time::sleep(READY_POLL_INTERVAL).await;
    }
}

/// A TCP transport on a port that the kernel chose. The port is bound early, because a node advertises its addresses.
#[derive(Debug)]
struct LoopbackPort(TcpListener);

impl LoopbackPort {
    fn bind() -> io::Result<LoopbackPort> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        Ok(LoopbackPort(listener))
    }
}

impl Transport for LoopbackPort {
    fn connect(&self, authority: String) -> BoxFuture<'static, io::Result<Connection>> {
        Tcp::default().connect(authority)
    }

    fn listen(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
        let listener = self.0.try_clone();
        Box::pin(async move { Ok(Tcp::default().incoming(tokio::net::TcpListener::from_std(listener?)?)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_existing_directory_or_an_invalid_start_time_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let existing = TestServer::start(directory.path().to_owned(), None, Extensions::default()).await;
        assert!(matches!(existing, Err(ServerError::Io(error)) if error.kind() == io::ErrorKind::AlreadyExists));
        let early = TestServer::start(directory.path().join("data"), Some(0), Extensions::default()).await;
        assert!(matches!(early, Err(ServerError::StartTime(0))));
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
