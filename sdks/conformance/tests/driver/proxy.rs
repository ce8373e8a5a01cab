//! A TCP proxy that can drop responses.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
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
    /// The number of times `cut` has been called. All open connections close when this counter changes.
    cuts: u64,
}

impl Proxy {
    /// Starts a proxy to `node`, a `host:port` address.
    pub async fn to(node: String) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let state = watch::Sender::new(State::default());
        let (node, connected) = (Arc::new(node), state.subscribe());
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

    /// Closes all connections and discards held responses. New connections work normally.
    pub fn cut(&self) {
        self.state.send_modify(|state| *state = State { holds_answers: false, cuts: state.cuts + 1 });
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

async fn pass(client: TcpStream, node: Arc<String>, mut state: watch::Receiver<State>) -> io::Result<()> {
    let cuts = state.borrow().cuts;
    let node = TcpStream::connect(&*node).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_node, to_node) = node.into_split();
    let answers = state.clone();
    tokio::select! {
        _ = state.wait_for(|state| state.cuts != cuts) => Ok(()),
        requests = copy(from_client, to_node, None) => requests,
        answers = copy(from_node, to_client, Some((answers, cuts))) => answers,
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut answers: Option<(watch::Receiver<State>, u64)>,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        if let Some((state, cuts)) = &mut answers {
            let state = state.wait_for(|state| !state.holds_answers || state.cuts != *cuts).await;
            if state.map_or(true, |state| state.cuts != *cuts) {
                return Ok(());
            }
        }
        to.write_all(&buffer[..length]).await?;
    }
}
