//! A pool of connections for forwarding calls to a leader.
//!
//! Calls on the same connection share a flow control window, which a stalled client can exhaust. To isolate clients
//! from each other, each principal (a user or source address) gets its own connection for all of its calls. Principals
//! share a connection only if there are more principals than connections.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use crate::admission::principal::Principal;

/// The number of connections per leader. Each open connection counts toward the connection limit on the leader's peer
/// port.
const CONNECTIONS: usize = 8;

/// A fixed set of connections, and the clients that are assigned to each connection.
pub(super) struct ConnectionPool<C> {
    /// The pooled connections. Each [`Assignment`] holds an `Arc` clone, so a connection's reference count measures its
    /// load.
    connections: [Arc<C>; CONNECTIONS],
    assignments: HashMap<Principal, Weak<Assignment<C>>>,
}

/// The connection that is assigned to one client. All of that client's calls share it.
pub(super) struct Assignment<C>(Arc<C>);

impl<C> ConnectionPool<C> {
    /// Creates a pool. `connect` must return a lazy connection that opens on first use.
    pub fn new(mut connect: impl FnMut() -> C) -> ConnectionPool<C> {
        ConnectionPool { connections: std::array::from_fn(|_| Arc::new(connect())), assignments: HashMap::new() }
    }

    /// Returns the connection assigned to `principal`. If there is none yet, assigns the connection with the fewest
    /// clients.
    pub fn assignment(&mut self, principal: &Principal) -> Arc<Assignment<C>> {
        if let Some(assignment) = self.assignments.get(principal).and_then(Weak::upgrade) {
            return assignment;
        }
        if self.assignments.len() == self.assignments.capacity() {
            self.assignments.retain(|_, assignment| assignment.strong_count() > 0);
        }
        let emptiest = self
            .connections
            .iter()
            .min_by_key(|connection| Arc::strong_count(connection))
            .unwrap_or(&self.connections[0]);
        let assignment = Arc::new(Assignment(emptiest.clone()));
        self.assignments.insert(principal.clone(), Arc::downgrade(&assignment));
        assignment
    }
}

impl<C> Assignment<C> {
    /// Returns the assigned connection.
    pub fn connection(&self) -> &C {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_active_principal_keeps_its_own_connection() {
        let mut numbers = 0..;
        let mut connections = ConnectionPool::new(|| numbers.next().unwrap());
        let mut assignment = |user: usize| connections.assignment(&Principal::User(user.to_string().into()));
        let first = assignment(0);
        assert!((1..1000).all(|user| *assignment(user).connection() == 1), "sequential users reuse one connection");
        assert_eq!(assignment(0).connection(), first.connection());
        let together: Vec<_> = (0..2 * CONNECTIONS).map(assignment).collect();
        assert!(together.iter().enumerate().all(|(user, assignment)| *assignment.connection() == user % CONNECTIONS));
        assert!(connections.assignments.len() < 100, "unused assignments are removed");
    }
}
