//! A TCP proxy between a node and its peers. It can limit bandwidth, break connections and delay the node's responses.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};

/// The properties of a simulated network link.
#[derive(Clone, Copy)]
pub struct Line {
    /// The bandwidth of each connection, in each direction.
    pub bytes_per_second: f64,
}

impl Line {
    /// A link with unlimited bandwidth.
    pub const PERFECT: Line = Line { bytes_per_second: f64::INFINITY };
}

pub struct Proxy {
    pub address: String,
    target: String,
    line: Line,
    /// Whether the node's responses are being held back.
    held: watch::Sender<bool>,
    running: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Starts a proxy for `target` on a free local port.
    pub async fn start(target: String, line: Line) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut proxy = Self { address, target, line, held: watch::Sender::new(false), running: None };
        proxy.run(listener);
        proxy
    }

    /// Pauses or resumes forwarding of the node's responses.
    pub fn hold_answers(&self, held: bool) {
        self.held.send_replace(held);
    }

    /// Breaks all connections and refuses new ones.
    pub async fn cut(&mut self) {
        let running = self.running.take().unwrap();
        running.abort();
        assert!(running.await.unwrap_err().is_cancelled());
    }

    /// Accepts connections again.
    pub async fn fix(&mut self) {
        let listener = TcpListener::bind(&self.address).await.unwrap();
        self.run(listener);
    }

    fn run(&mut self, listener: TcpListener) {
        let target = self.target.clone();
        let line = self.line;
        let held = self.held.subscribe();
        self.running = Some(tokio::spawn(async move {
            // Aborting this task drops the `JoinSet`, which closes all connections.
            let mut connections = JoinSet::new();
            loop {
                let (inbound, _) = listener.accept().await.unwrap();
                connections.spawn(connect(inbound, target.clone(), line, held.clone()));
            }
        }));
    }
}

async fn connect(inbound: TcpStream, target: String, line: Line, held: watch::Receiver<bool>) -> io::Result<()> {
    let outbound = TcpStream::connect(target).await?;
    inbound.set_nodelay(true)?;
    outbound.set_nodelay(true)?;
    let (inbound_read, inbound_write) = inbound.into_split();
    let (outbound_read, outbound_write) = outbound.into_split();
    let never_held = watch::Sender::new(false).subscribe();
    tokio::try_join!(
        pass(inbound_read, outbound_write, line, never_held),
        pass(outbound_read, inbound_write, line, held)
    )?;
    Ok(())
}

async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    line: Line,
    mut held: watch::Receiver<bool>,
) -> io::Result<()> {
    let (read_bytes, mut on_the_way) = mpsc::unbounded_channel::<Vec<u8>>();
    let reading = async move {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let read = from.read(&mut buffer).await?;
            if read == 0 || read_bytes.send(buffer[..read].to_vec()).is_err() {
                return io::Result::Ok(());
            }
        }
    };
    let writing = async move {
        while let Some(bytes) = on_the_way.recv().await {
            // An error means that the sender was dropped, so there is no reason to wait.
            let _ = held.wait_for(|held| !*held).await;
            to.write_all(&bytes).await?;
            tokio::time::sleep(Duration::from_secs_f64(bytes.len() as f64 / line.bytes_per_second)).await;
        }
        to.shutdown().await
    };
    tokio::try_join!(reading, writing)?;
    Ok(())
}
