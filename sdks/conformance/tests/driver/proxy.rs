//! A TCP proxy that can drop responses, or act as a slow link.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// A TCP proxy that forwards connections to one node.
pub struct Proxy {
    /// The `host:port` address that clients connect to.
    pub address: String,
    state: watch::Sender<State>,
    listening: AbortHandle,
}

#[derive(Debug, Clone, Copy, Default)]
struct State {
    /// Whether responses from the node are held back.
    holds_answers: bool,
    /// The bandwidth of each connection in each direction, if it is limited.
    bytes_per_second: Option<f64>,
    /// The number of times `cut` has been called. All open connections close when this counter changes.
    cuts: u64,
}

impl Proxy {
    /// Starts a proxy to `node`, a `host:port` address.
    pub async fn to(node: String) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let state = watch::Sender::new(State::default());
        let node = Arc::new(node);
        let connected = state.subscribe();
        let listening = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // Ignore the result, because broken connections are expected.
                tokio::spawn(pass(client, node.clone(), connected.clone()));
            }
        });
        Proxy { address, state, listening: listening.abort_handle() }
    }

    /// Withholds the node's responses until `cut` closes the connections. Requests still reach the node.
    pub fn hold_answers(&self) {
        self.state.send_modify(|state| state.holds_answers = true);
    }

    /// Limits the bandwidth until `cut`. The excess waits in socket buffers, and so does any ping behind it.
    pub fn slow_down(&self, megabits_per_second: f64) {
        self.state.send_modify(|state| state.bytes_per_second = Some(megabits_per_second * 1e6 / 8.0));
    }

    /// Closes all connections and discards held responses. New connections work normally.
    pub fn cut(&self) {
        self.state.send_modify(|state| *state = State { cuts: state.cuts + 1, ..State::default() });
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

async fn pass(client: TcpStream, node: Arc<String>, mut state: watch::Receiver<State>) -> io::Result<()> {
    let cuts = state.borrow().cuts;
    let socket = TcpSocket::new_v4()?;
    // The node cannot extend a lease for the time that its message spends in this buffer, so keep it from growing.
    socket.set_recv_buffer_size(128 * 1024)?;
    let node = socket.connect(node.parse().map_err(io::Error::other)?).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_node, to_node) = node.into_split();
    let requests = state.clone();
    let answers = state.clone();
    tokio::select! {
        _ = state.wait_for(|state| state.cuts != cuts) => Ok(()),
        requests = copy(from_client, to_node, requests, None) => requests,
        answers = copy(from_node, to_client, answers, Some(cuts)) => answers,
    }
}

/// Copies one direction of a connection. For responses, `cuts` is the number of cuts before the connection was opened.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut state: watch::Receiver<State>,
    cuts: Option<u64>,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        let bytes_per_second = state.borrow().bytes_per_second;
        if let Some(bytes_per_second) = bytes_per_second {
            tokio::time::sleep(Duration::from_secs_f64(length as f64 / bytes_per_second)).await;
        }
        if let Some(cuts) = cuts {
            let state = state.wait_for(|state| !state.holds_answers || state.cuts != cuts).await;
            if state.map_or(true, |state| state.cuts != cuts) {
                return Ok(());
            }
        }
        to.write_all(&buffer[..length]).await?;
    }
}
