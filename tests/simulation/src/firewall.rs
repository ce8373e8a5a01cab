//! Faults of single links between nodes, as firewall rules cause them.
//!
//! turmoil can only drop packets. A rule for a port instead affects the connections that one node opens to another, and
//! leaves those in the opposite direction alone.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use dwell_transport::{Connection, Incoming, Transport};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::network::SimulatedNetwork;

/// The way in which the link from one node to another fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The first node's connections to the second stall, and new ones time out.
    Drop,
    /// The first node's connections to the second are reset, and new ones are refused.
    Reject,
    /// Established connections work, but new ones time out, as with a stateful firewall.
    DropNew,
    /// No packet gets from the first node to the second, whichever of them opened the connection.
    DropPackets,
}

impl Rule {
    /// Every kind of rule.
    pub const ALL: [Rule; 4] = [Rule::Drop, Rule::Reject, Rule::DropNew, Rule::DropPackets];
}

/// The rule for each faulty link, by source and destination node.
pub type Rules = BTreeMap<(u64, u64), Rule>;

/// The firewall rules of a cluster. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Firewall(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    rules: Rules,
    /// The number of connections opened so far, which is the ID of the next one.
    opened: u64,
    /// Connections with lower IDs have been reset.
    reset_below: u64,
    /// The task of each connection, which must notice a change of the rules.
    wakers: BTreeMap<u64, Waker>,
}

impl Firewall {
    /// Replaces the rules.
    pub fn set(&self, rules: Rules) {
        let mut state = self.0.lock();
        state.rules = rules;
        std::mem::take(&mut state.wakers).into_values().for_each(Waker::wake);
    }

    /// Removes the rules, and resets every connection between nodes.
    pub fn reset(&self) {
        let opened = self.0.lock().opened;
        self.0.lock().reset_below = opened;
        self.set(Rules::new());
    }

    /// Returns the transport over which node `from` reaches its peers.
    pub fn transport(&self, from: u64) -> impl Transport + use<> {
        Filtered { firewall: self.clone(), from }
    }
}

#[derive(Debug)]
struct Filtered {
    firewall: Firewall,
    from: u64,
}

impl Transport for Filtered {
    fn connect(&self, authority: String) -> BoxFuture<'static, io::Result<Connection>> {
        let firewall = self.firewall.clone();
        let from = self.from;
        Box::pin(async move {
            let host = authority.split(':').next().unwrap_or_default();
            let to = host.rsplit('-').next().and_then(|id| id.parse().ok()).ok_or(ErrorKind::InvalidInput)?;
            let (id, [forward, back]) = {
                let mut state = firewall.0.lock();
                state.opened += 1;
                (state.opened - 1, state.rules_between(from, to))
            };
            if forward == Some(Rule::Reject) {
                return Err(ErrorKind::ConnectionRefused.into());
            }
            if forward.is_some() || back == Some(Rule::DropPackets) {
                return std::future::pending().await;
            }
            let connection = SimulatedNetwork.connect(authority).await?;
            Ok(Connection::new(FilteredConnection { connection, firewall, id, from, to }))
        })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
        SimulatedNetwork.listen(address)
    }
}

impl State {
    fn rules_between(&self, from: u64, to: u64) -> [Option<Rule>; 2] {
        [(from, to), (to, from)].map(|link| self.rules.get(&link).copied())
    }
}

/// The end of a connection at the node that opened it.
struct FilteredConnection {
    connection: Connection,
    firewall: Firewall,
    id: u64,
    from: u64,
    to: u64,
}

impl FilteredConnection {
    /// Waits until the rules let data pass in one direction.
    fn poll_open(&self, context: &Context<'_>, is_outbound: bool) -> Poll<io::Result<()>> {
        let mut state = self.firewall.0.lock();
        state.wakers.insert(self.id, context.waker().clone());
        match state.rules_between(self.from, self.to) {
            _ if self.id < state.reset_below => Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
            [Some(Rule::Reject), _] => Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
            [Some(Rule::Drop), _] => Poll::Pending,
            [Some(Rule::DropPackets), _] if is_outbound => Poll::Pending,
            [_, Some(Rule::DropPackets)] if !is_outbound => Poll::Pending,
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl Drop for FilteredConnection {
    fn drop(&mut self) {
        self.firewall.0.lock().wakers.remove(&self.id);
    }
}

impl AsyncRead for FilteredConnection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(context, false))?;
        Pin::new(&mut self.connection).poll_read(context, into)
    }
}

impl AsyncWrite for FilteredConnection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(context, true))?;
        Pin::new(&mut self.connection).poll_write(context, from)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}
