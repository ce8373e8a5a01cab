//! The list of a node's open client connections.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use dwell_proto::v1::ClientProtocol;
use dwell_transport::{Connection, ConnectionLabels, Incoming};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A node's open client connections. The connection limits of the ports bound its size. Clones share the list.
#[derive(Clone, Default)]
pub struct OpenConnections(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    last_id: u64,
    open: BTreeMap<u64, OpenConnection>,
}

/// An entry of [`OpenConnections`].
#[derive(Clone)]
pub struct OpenConnection {
    pub id: u64,
    pub protocol: ClientProtocol,
    pub address: String,
    pub labels: ConnectionLabels,
    pub accepted_at: Instant,
}

impl OpenConnection {
    fn contains(&self, text: &str) -> bool {
        let labels = [self.labels.client_name(), self.labels.user(), self.labels.namespace()];
        self.address.contains(text) || labels.iter().any(|label| label.contains(text))
    }
}

impl OpenConnections {
    /// Lists each connection from `incoming` until it is dropped.
    pub fn track(&self, incoming: Incoming, protocol: ClientProtocol) -> Incoming {
        let connections = self.clone();
        incoming.map_ok(move |connection| connections.insert(connection, protocol)).boxed()
    }

    fn insert(&self, connection: Connection, protocol: ClientProtocol) -> Connection {
        let address = connection.remote().address.map(|address| address.to_string()).unwrap_or_default();
        let labels = connection.remote().labels.clone();
        let mut state = self.0.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.open.insert(id, OpenConnection { id, protocol, address, labels, accepted_at: Instant::now() });
        connection.holding(Registration { connections: self.clone(), id })
    }

    /// Returns up to `limit` connections after `after_id` whose address or one of whose labels contains `text`.
    pub fn list(&self, text: &str, after_id: u64, limit: usize) -> Vec<OpenConnection> {
        let state = self.0.lock();
        let later = state.open.range((Bound::Excluded(after_id), Bound::Unbounded)).map(|(_, open)| open);
        later.filter(|open| open.contains(text)).take(limit).cloned().collect()
    }
}

/// A guard that removes a connection from the list.
struct Registration {
    connections: OpenConnections,
    id: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.connections.0.lock().open.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_listed_by_page_and_label_until_they_close() {
        let connections = OpenConnections::default();
        let accept = |()| connections.insert(Connection::new(tokio::io::empty()), ClientProtocol::Grpc);
        let ids = |text: &str, after_id: u64, limit: usize| -> Vec<u64> {
            connections.list(text, after_id, limit).iter().map(|open| open.id).collect()
        };
        let [first, _second, third] = [(); 3].map(accept);
        third.remote().labels.set_user("billing");
        assert_eq!(ids("", 1, 1), [2]);
        assert_eq!(ids("bill", 0, 1), [3]);
        first.remote().labels.set_client_name("mailer");
        assert_eq!(ids("mail", 0, 10), [1]);
        drop(first);
        assert_eq!(ids("", 0, 10), [2, 3]);
    }
}
