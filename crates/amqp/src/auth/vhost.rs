//! Maps virtual hosts to namespaces and enforces their connection limits.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, Consistency, DEFAULT_NAMESPACE, Error, IncompleteReads, Namespace};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::error::{Code, Failure};

/// The API's limit on the length of a namespace name.
const NAME_BYTES_MAX: usize = 63;
/// The timeout for authorizing access to a virtual host. The gateway does not read from the socket during
/// authorization.
const ENTER_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the namespace for a virtual host: `/` maps to `default`, and both `shop` and `/shop` map to `shop`. Returns
/// `None` if the result is not a valid namespace name.
pub fn namespace_of(vhost: &str) -> Option<&str> {
    let name = vhost.strip_prefix('/').unwrap_or(vhost);
    let Some(first) = name.bytes().next() else { return Some(DEFAULT_NAMESPACE) };
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (first.is_ascii_alphanumeric() && name.len() <= NAME_BYTES_MAX && name.bytes().all(is_name_byte)).then_some(name)
}

/// Returns the canonical virtual host for a namespace: `/` for `default`, and otherwise the namespace's name.
pub fn vhost_of(namespace: &str) -> &str {
    if namespace == DEFAULT_NAMESPACE { "/" } else { namespace }
}

/// Returns the error for a virtual host that does not exist.
pub fn not_found(vhost: &str) -> Failure {
    Failure::new(Code::NotAllowed, format!("vhost {vhost} not found"))
}

/// The number of open connections per namespace. The key is the namespace's Raft group ID, so the count restarts at
/// zero if a namespace is deleted and recreated.
#[derive(Debug, Clone, Default)]
pub struct VhostConnections(Arc<Mutex<HashMap<u64, u64>>>);

/// A connection slot in a virtual host, released on drop.
#[derive(Debug)]
pub struct VhostPermit {
    vhost_connections: VhostConnections,
    group_id: u64,
}

impl VhostConnections {
    /// Checks that the user may access the client's namespace, and acquires a connection slot. `vhost` is the virtual
    /// host name that the AMQP client requested.
    ///
    /// # Errors
    ///
    /// Fails with RabbitMQ's reply text if the namespace does not exist, is unavailable or has reached its connection
    /// limit, or if the user has no permissions in it.
    pub async fn enter(&self, client: &Client, user: &str, vhost: &str) -> Result<VhostPermit, Failure> {
        let refused = |why: &str| {
            Failure::new(Code::NotAllowed, format!("access to vhost '{vhost}' refused for user '{user}'{why}"))
        };
        let down = || Failure::new(Code::InternalError, refused(&format!(": vhost '{vhost}' is down")).reason);
        let namespace = match timeout(ENTER_TIMEOUT, authorize(client)).await.map_err(|_| down())? {
            Ok(namespace) => namespace,
            Err(error) if error.is_namespace_not_found() => return Err(not_found(vhost)),
            Err(Error::PermissionDenied(_) | Error::Unauthenticated(_)) => return Err(refused("")),
            Err(error) => {
                tracing::debug!(%error, vhost, "failed to open a virtual host");
                return Err(down());
            }
        };
        let limit = namespace.quotas.unwrap_or_default().connections;
        self.take(namespace.group_id, limit).ok_or_else(|| refused(&format!(": connection limit ({limit}) is reached")))
    }

    /// Acquires a connection slot, or returns `None` if `limit` is reached. A limit of 0 means unlimited.
    fn take(&self, group_id: u64, limit: u64) -> Option<VhostPermit> {
        let mut taken = self.0.lock();
        let taken = taken.entry(group_id).or_default();
        (limit == 0 || *taken < limit).then(|| {
            *taken += 1;
            VhostPermit { vhost_connections: self.clone(), group_id }
        })
    }
}

impl Drop for VhostPermit {
    fn drop(&mut self) {
        let mut all = self.vhost_connections.0.lock();
        let Some(taken) = all.get_mut(&self.group_id) else { return };
        *taken -= 1;
        if *taken == 0 {
            all.remove(&self.group_id);
        }
    }
}

async fn authorize(client: &Client) -> Result<Namespace, Error> {
    // Describing a namespace requires no permissions. To check that it exists and that the user has access, first send a
    // request that does require a permission in the namespace.
    client.find_exchange("").await?;
    // A stale read works while `default` has no leader.
    let local = client.with_consistency(Consistency::Stale).allow_incomplete(&IncompleteReads::default());
    local.describe_namespace(client.namespace()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vhost_maps_to_namespace_with_or_without_leading_slash() {
        assert_eq!(["/", "", "default"].map(namespace_of), [Some("default"); 3]);
        assert_eq!(["shop.eu-1", "/shop.eu-1"].map(namespace_of), [Some("shop.eu-1"); 2]);
        assert_eq!(["//", "a/b", "a b", "-a", "é", &"a".repeat(64)].map(namespace_of), [None; 6]);
    }

    #[test]
    fn namespace_connections_are_limited_and_released() {
        let vhost_connections = VhostConnections::default();
        let first = vhost_connections.take(2, 1).unwrap();
        let other = vhost_connections.take(3, 1).unwrap();
        assert!(vhost_connections.take(2, 1).is_none());
        assert!(vhost_connections.take(2, 0).is_some());
        drop(first);
        assert!(vhost_connections.take(2, 1).is_some());
        drop(other);
        assert!(vhost_connections.0.lock().is_empty());
    }
}
