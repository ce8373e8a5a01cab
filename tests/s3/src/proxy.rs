//! A TCP proxy that counts uploaded bytes and injects outages.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A TCP proxy for one server. Dropping it closes its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    reachable: watch::Sender<bool>,
    uploaded_bytes: Arc<AtomicU64>,
    acceptor: JoinHandle<()>,
}

impl Proxy {
    /// Forwards a free loopback port to `server`.
    pub async fn start(server: SocketAddr) -> io::Result<Proxy> {
        Proxy::start_at((Ipv4Addr::LOCALHOST, 0).into(), server).await
    }

    /// Forwards `address` to `server`.
    pub async fn start_at(address: SocketAddr, server: SocketAddr) -> io::Result<Proxy> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let (reachable, changes) = watch::channel(true);
        let uploaded_bytes = Arc::new(AtomicU64::new(0));
        let acceptor = tokio::spawn(accept(listener, server, changes, uploaded_bytes.clone()));
        Ok(Proxy { address, reachable, uploaded_bytes, acceptor })
    }

    /// Returns the address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts or ends an outage. An outage closes every connection, even in the middle of a request.
    pub fn set_reachable(&self, reachable: bool) {
        self.reachable.send_replace(reachable);
    }

    /// Returns the number of bytes that clients have sent so far, including HTTP headers.
    pub fn uploaded_bytes(&self) -> u64 {
        self.uploaded_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.acceptor.abort();
    }
}

async fn accept(
    listener: TcpListener,
    server: SocketAddr,
    reachable: watch::Receiver<bool>,
    uploaded_bytes: Arc<AtomicU64>,
) {
    while let Ok((client, _)) = listener.accept().await {
        let mut reachable = reachable.clone();
        let uploaded_bytes = uploaded_bytes.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = reachable.wait_for(|reachable| !reachable) => {}
                _ = forward(client, server, &uploaded_bytes) => {}
            }
        });
    }
}

async fn forward(mut client: TcpStream, server: SocketAddr, uploaded_bytes: &AtomicU64) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let upload = async {
        let mut buffer = vec![0; 64 * 1024];
        while let length @ 1.. = from_client.read(&mut buffer).await? {
            uploaded_bytes.fetch_add(length as u64, Ordering::Relaxed);
            to_server.write_all(&buffer[..length]).await?;
        }
        io::Result::Ok(())
    };
    tokio::select! {
        uploaded = upload => uploaded,
        downloaded = tokio::io::copy(&mut from_server, &mut to_client) => downloaded.map(drop),
    }
}
