//! Optional client certificates and node certificates.

use futures::StreamExt as _;
use parking_lot::Mutex;
use tempfile::TempDir;

use super::*;
use crate::{NodeCertificate, Remote};

/// A listener that accepts node certificates for the host `node-1`.
struct Listener {
    directory: TempDir,
    tls: Tls,
    hosts: Arc<Mutex<Vec<String>>>,
}

impl Listener {
    fn new(clients: Option<&Authority>, nodes: &Authority, optional: bool) -> Listener {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, authority: &Authority| {
            std::fs::write(directory.path().join(name), &authority.pem).unwrap();
            directory.path().join(name)
        };
        let authority = clients.map(|clients| write("clients.pem", clients));
        let files = TlsFiles { authority, ..nodes.sign("127.0.0.1", directory.path()) };
        let client_auth = ClientAuth { optional, node_authority: Some(write("nodes.pem", nodes)) };
        let hosts = Arc::new(Mutex::new(vec!["node-1".to_owned()]));
        let known = hosts.clone();
        let tls = Tls::open_with(files, client_auth).unwrap().with_node_hosts(Arc::new(move || known.lock().clone()));
        Listener { directory, tls, hosts }
    }

    /// Connects with a certificate from the given CA for the given host. Returns the server's and the client's end of
    /// the connection, or `None` if the server rejects it.
    async fn connect(&self, certificate: Option<(&Authority, &str)>) -> Option<(Connection, Connection)> {
        let path = self.directory.path();
        let identity = certificate.and_then(|(authority, host)| authority.sign(host, &path.join("client")).identity);
        let client = Tls::open(TlsFiles { identity, authority: Some(path.join("ca.pem")) }).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connecting = tokio::spawn(client.connect(listener.local_addr().unwrap().to_string()));
        let failed = Arc::new(tokio::sync::Notify::new());
        let failure = failed.clone();
        let server = self.tls.clone().on_handshake_failure(Arc::new(move || failure.notify_one()));
        let mut incoming = accept::incoming(listener, server.acceptor);
        tokio::select! {
            accepted = incoming.next() => Some((accepted.unwrap().unwrap(), connecting.await.unwrap().unwrap())),
            () = failed.notified() => None,
        }
    }

    async fn classify(&self, certificate: Option<(&Authority, &str)>) -> &'static str {
        self.connect(certificate).await.map_or("rejected", |(server, _)| role(server.remote()))
    }
}

fn role(remote: &Remote) -> &'static str {
    let is_node = remote.node_certificate.as_ref().is_some_and(NodeCertificate::matches_known_host);
    match (is_node, remote.certificate.is_some()) {
        (true, true) => "both",
        (true, false) => "node",
        (false, true) => "user",
        (false, false) => "anonymous",
    }
}

#[tokio::test]
async fn each_ca_identifies_only_its_own_kind_of_client() {
    let nodes = Authority::new();
    let clients = Authority::new();
    let others = Authority::new();
    let offered = [None, Some((&nodes, "node-1")), Some((&nodes, "ada")), Some((&clients, "node-1"))];
    for (client_ca, optional, expected) in [
        (None, false, ["anonymous", "node", "anonymous", "rejected"]),
        (Some(&clients), true, ["anonymous", "node", "anonymous", "user"]),
        (Some(&clients), false, ["rejected", "node", "rejected", "user"]),
        (Some(&nodes), true, ["anonymous", "both", "user", "rejected"]),
        (Some(&nodes), false, ["rejected", "both", "user", "rejected"]),
    ] {
        let listener = Listener::new(client_ca, &nodes, optional);
        let mut found = Vec::new();
        for certificate in offered {
            found.push(listener.classify(certificate).await);
        }
        assert_eq!(found, expected);
        assert_eq!(listener.classify(Some((&others, "node-1"))).await, "rejected");
    }
}

#[tokio::test]
async fn a_listener_without_node_hosts_recognizes_no_node() {
    let nodes = Authority::new();
    let clients = Authority::new();
    for (optional, expected) in [(true, "anonymous"), (false, "rejected")] {
        let mut listener = Listener::new(Some(&clients), &nodes, optional);
        listener.tls.acceptor.node_hosts = None;
        assert_eq!(listener.classify(Some((&nodes, "node-1"))).await, expected);
    }
}

#[tokio::test]
async fn an_open_connection_belongs_to_a_node_only_while_its_host_is_known() {
    let nodes = Authority::new();
    let listener = Listener::new(None, &nodes, false);
    listener.hosts.lock().clear();
    let (server, _client) = listener.connect(Some((&nodes, "node-1"))).await.unwrap();
    assert_eq!(role(server.remote()), "anonymous");
    for (host, expected) in [("node-1", "node"), ("node-2", "anonymous")] {
        *listener.hosts.lock() = vec![host.to_owned()];
        assert_eq!(role(server.remote()), expected);
    }
}

#[tokio::test]
async fn replacing_the_node_ca_closes_node_connections_even_if_clients_still_use_that_ca() {
    let old = Authority::new();
    let new = Authority::new();
    let listener = Listener::new(Some(&old), &old, false);
    let (mut server, mut client) = listener.connect(Some((&old, "node-1"))).await.unwrap();
    // Send as many bytes as an HTTP/2 preface, so that the preface timeout does not close the connection.
    client.write_all(&[0; crate::connection::PREFACE_BYTES]).await.unwrap();
    client.flush().await.unwrap();
    server.read_exact(&mut [0; crate::connection::PREFACE_BYTES]).await.unwrap();

    std::fs::write(listener.directory.path().join("nodes.pem"), &new.pem).unwrap();
    assert!(listener.tls.reload().unwrap());
    let read = tokio::time::timeout(Duration::from_secs(60), server.read_u8()).await;
    assert!(read.expect("the connection should close").is_err());
    assert_eq!(listener.classify(Some((&old, "node-1"))).await, "user");
    assert_eq!(listener.classify(Some((&new, "node-1"))).await, "node");
}
